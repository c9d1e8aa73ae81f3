"""The sample ledger of the demo: a fictitious vehicle registry.

Its content is always the same. Every vehicle is registered, and some are sold, which gives them a history.
Declared tables have the price of each sale, and each owner's totals. `vehicles` accepts any document.
Its writers are fictitious, too: the demo signs their names with the log key.
"""

from __future__ import annotations

import random
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import date, timedelta
from decimal import Decimal
from itertools import cycle
from typing import Any, NamedTuple

import msgspec

LEDGER = "sample"
TABLE = "vehicles"

DECLARED_TABLES = {
    "sales": {
        "fields": [
            "vin STRING NOT NULL",
            "seller STRING NOT NULL",
            "buyer STRING NOT NULL",
            "price DECIMAL(12, 2) NOT NULL CHECK (price > 0)",
            "sold DATE NOT NULL",
        ],
        "closed": True,
        "write_once": True,
    },
    "owners": {
        "fields": [
            "spent DECIMAL(14, 2) NOT NULL CHECK (spent >= 0)",
            "earned DECIMAL(14, 2) NOT NULL CHECK (earned >= 0)",
        ]
    },
}

_FIRST_SALE = date(2026, 1, 5)
_VEHICLES = 200
_SALES = 150
_SEED = 1886  # the year of Benz's patent
_VIN_CHARACTERS = "ABCDEFGHJKLMNPRSTUVWXYZ0123456789"
_MODELS = {
    "Aurora": ("Comet", "Meridian", "Zephyr"),
    "Bramble": ("Badger", "Heron", "Otter"),
    "Castell": ("Corniche", "Valley", "Summit"),
    "Dorado": ("Reef", "Atoll", "Lagoon"),
}
_GIVEN_NAMES = (
    "Ada",
    "Ben",
    "Chidi",
    "Dana",
    "Emil",
    "Farah",
    "Goran",
    "Hana",
    "Ines",
    "Jonas",
    "Kemi",
    "Lea",
)
_FAMILY_NAMES = (
    "Alvarez",
    "Becker",
    "Costa",
    "Dubois",
    "Eriksen",
    "Fischer",
    "Greco",
    "Haddad",
    "Ito",
    "Jansen",
)
_CLERKS = (("maria.keller", "Zurich"), ("tom.okafor", "Basel"), ("yuki.sato", "Bern"))
_COLOURS = ("black", "blue", "green", "grey", "red", "silver", "white", "yellow")

FIRST_VIN = "1CASTELL000000001"
"""A vehicle with a fixed number, for the commands that the demo prints."""


class Step(NamedTuple):
    """A transaction of the demo data. Its first write creates version `first_version` of a document."""

    name: str
    principal: str
    context: dict[str, str]
    operations: list[dict[str, Any]]
    first_version: int = 0


def steps() -> Iterator[Step]:
    """Yield the transactions that fill the table `vehicles`, split so that none writes a vehicle twice."""
    puts = _puts(lines())
    yield Step("registry", "registry-import", {"reason": "import of the former registry"}, puts[:_VEHICLES])
    batches: list[list[dict[str, Any]]] = [[]]
    for put in puts[_VEHICLES:]:
        if any(each["key"] == put["key"] for each in batches[-1]):
            batches.append([])
        batches[-1].append(put)
    sales: Counter[str] = Counter()
    for number, (batch, (clerk, office)) in enumerate(zip(batches, cycle(_CLERKS))):
        sales.update(each["key"] for each in batch)
        context = {"reason": "change of owner", "office": office}
        yield Step(f"transfers-{number}", clerk, context, batch, sales[batch[0]["key"]])


def declared_steps() -> Iterator[Step]:
    """The transactions that load the sample's typed tables, `sales` and `owners`."""
    puts = _puts(declared_lines())
    yield Step("sales", "billing", {"reason": "invoices of the dealers"}, puts[:_SALES])
    yield Step("owners", "accounting", {"reason": "closing of the half-year"}, puts[_SALES:])


def _puts(ndjson: Iterator[bytes]) -> list[dict[str, Any]]:
    return [{"op": "put", **msgspec.json.decode(line)} for line in ndjson]


def lines() -> Iterator[bytes]:
    """The vehicles as NDJSON: a line for every vehicle, then one for each sale."""
    chance = random.Random(_SEED)
    vehicles: dict[str, dict[str, object]] = {}
    while len(vehicles) < _VEHICLES:
        vin = "".join(chance.choices(_VIN_CHARACTERS, k=17)) if vehicles else FIRST_VIN
        make = chance.choice(tuple(_MODELS))
        vehicles[vin] = {
            "vin": vin,
            "make": make,
            "model": chance.choice(_MODELS[make]),
            "year": chance.randint(1998, 2025),
            "colour": chance.choice(_COLOURS),
            "owner": _person(chance),
            "mileage_km": chance.randrange(10, 240_000),
        }
        yield _line(TABLE, vin, vehicles[vin])
    for number in range(_SALES):
        vin = FIRST_VIN if number % 50 == 0 else chance.choice(tuple(vehicles))
        sold = vehicles[vin]
        mileage = sold["mileage_km"]
        driven = chance.randrange(500, 30_000)
        vehicles[vin] = {**sold, "owner": _person(chance), "mileage_km": int(str(mileage)) + driven}
        yield _line(TABLE, vin, vehicles[vin])


def declared_lines() -> Iterator[bytes]:
    """The NDJSON for the tables `sales` and `owners`: each sale of a vehicle, then each owner's totals."""
    chance = random.Random(_SEED)
    owners: dict[str, str] = {}
    totals: dict[str, dict[str, Decimal]] = defaultdict(lambda: {"spent": Decimal(0), "earned": Decimal(0)})
    for number, line in enumerate(lines(), start=1 - _VEHICLES):
        vehicle = msgspec.json.decode(line)["data"]
        vin, buyer = vehicle["vin"], vehicle["owner"]
        if seller := owners.get(vin):
            price = Decimal(chance.randrange(80_000, 6_000_000)).scaleb(-2)
            sold = _FIRST_SALE + timedelta(days=number - 1)
            sale = {"vin": vin, "seller": seller, "buyer": buyer, "price": price, "sold": sold}
            yield _line("sales", f"{number:04}", sale)
            totals[buyer]["spent"] += price
            totals[seller]["earned"] += price
        owners[vin] = buyer
    for name, total in totals.items():
        yield _line("owners", name, total)


def _person(chance: random.Random) -> str:
    return f"{chance.choice(_GIVEN_NAMES)} {chance.choice(_FAMILY_NAMES)}"


def _line(table: str, key: str, data: object) -> bytes:
    return msgspec.json.encode({"table": table, "key": key, "data": data}) + b"\n"
