"""Pydantic's models and UUID keys in the client's calls, and its results in FastAPI."""

import asyncio
import dataclasses
import enum
import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any
from uuid import UUID

import attrs
import httpx
import msgspec
import pydantic
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from fastapi import FastAPI
from fastapi.encoders import ENCODERS_BY_TYPE, jsonable_encoder
from pydantic import BaseModel, Field, RootModel

from stele.client import (
    ApprovalRule,
    BulkLine,
    Client,
    Delete,
    Document,
    Invalid,
    Put,
    SigningKey,
    SteleError,
    TrustPolicy,
    Update,
    VersionIs,
    Write,
)
from stele.client.encoding import detached, encode_json, parameter_members
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

ADA = SigningKey("ada", Ed25519PrivateKey.generate())
AMOUNT = "12345678901234567890.10"
KEY, OTHER = UUID(int=10), UUID(int=11)
any_signer = pytest.mark.parametrize("books", [None, ADA], ids=["plain", "signed"], indirect=True)


class State(enum.Enum):
    DUE = "due"


class Payer(BaseModel):
    site: pydantic.HttpUrl = pydantic.HttpUrl("https://ada.example/a")


class Fee(BaseModel):
    amount: Decimal = Decimal(AMOUNT)
    due_at: datetime = Field(datetime(2030, 1, 1, tzinfo=UTC), alias="dueAt")
    state: State = State.DUE
    payers: list[Payer] = [Payer()]
    pin: pydantic.SecretStr = Field(pydantic.SecretStr("1"), exclude=True)

    @pydantic.computed_field
    def shares(self) -> int:
        return len(self.payers)


STORED = {
    "amount": Decimal(AMOUNT),
    "dueAt": "2030-01-01T00:00:00.000000Z",
    "state": "due",
    "payers": [{"site": "https://ada.example/a"}],
    "shares": 1,
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("typed")) as served:
        yield served


@pytest.fixture
async def books(node, request):
    async with Client(node.url, trust=TrustPolicy.on_first_use()) as client:
        name = node.ledger(f"books{len(await client.ledgers())}")
        await client.ledger(name).create_table("fees", ["amount DECIMAL(38, 2)"])
        yield client.ledger(name, signer=getattr(request, "param", None))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (dict[UUID, list[Fee]], {KEY: [{"dueAt": "2031-01-01T00:00:00+02:00"}]}),
        (dict[Decimal, int], {"0.10": 1}),
        (dict[datetime, int], {"2031-01-01T00:00:00Z": 1}),
        (set[int | str | None], {1, "a", None}),
        (pydantic.PostgresDsn, "postgres://a.example,b.example/c"),
        (IPv4Address, "192.0.2.1"),
        (Path, "a/b"),
        (timedelta, -1.5),
        (Decimal, "1E-30"),
    ],
)
def test_a_model_reads_back_what_it_has_written(kind, value):
    model = RootModel[kind](value)
    assert RootModel[kind](json.loads(encode_json(model))) == model


def test_equal_sets_are_written_alike():
    assert encode_json(RootModel[set[int]]([0, 8])) == encode_json(RootModel[set[int]]([8, 0]))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (pydantic.SecretStr, "hidden"),
        (pydantic.SecretBytes, b"hidden"),
        (pydantic.Secret[str], "hidden"),
        (set[pydantic.SecretStr], {"hidden"}),
        (dict[pydantic.SecretStr, int], {"hidden": 1}),
        (float, "nan"),
        (datetime, "2030-01-01T00:00:00"),
    ],
)
def test_a_field_that_json_would_change_is_refused_by_name(kind, value):
    with pytest.raises(Invalid, match=r"data\.field") as caught:
        encode_json(pydantic.create_model("Model", field=kind)(field=value), "data")
    assert "hidden" not in str(caught.value)


def test_a_parameter_keeps_the_values_that_it_had_in_the_call():
    fee = Fee()
    parameters = detached((fee,))
    fee.payers.clear()
    assert encode_json(parameters) == encode_json([STORED])


class OwnDump:
    """Programs add this method to their own classes, to use them where they used models."""

    __slots__ = ()

    def model_dump(self):
        return {"other": 2}


@pytest.mark.parametrize(
    "kind",
    [
        msgspec.defstruct("Row", ["n"], bases=(msgspec.Struct, OwnDump)),
        dataclasses.make_dataclass("Row", ["n"], bases=(OwnDump,)),
        attrs.make_class("Row", ["n"], bases=(OwnDump,)),
    ],
    ids=["struct", "dataclass", "attrs"],
)
def test_a_class_with_fields_is_written_by_its_fields_although_it_has_model_dump(kind):
    assert encode_json(kind(1)) == b'{"n":1}'
    members = parameter_members(detached((kind(1), [kind(1)])))
    assert encode_json(members) == b'{"parameters":[{"n":1},[{"n":1}]]}'


@pytest.mark.parametrize(
    ("rule", "text"),
    [
        (pydantic.Field(exclude=True), b"[{}]"),
        (pydantic.Field(serialization_alias="number"), b'[{"number":"4111"}]'),
        (pydantic.PlainSerializer(lambda _: "****"), b'[{"card":"****"}]'),
    ],
)
def test_a_dataclass_of_pydantic_is_written_as_pydantic_dumps_it(rule, text):
    @pydantic.dataclasses.dataclass
    class Card:
        card: Annotated[str, rule]

    @dataclasses.dataclass
    class Extended(Card):
        owner: str

    assert encode_json([Card("4111")]) == encode_json(detached((Card("4111"),))) == text
    with pytest.raises(Invalid, match="a dataclass of pydantic too"):
        encode_json(Extended("4111", "Ada"))
    assert b'"owner":"Ada"' in encode_json(pydantic.dataclasses.dataclass(Extended)("4111", "Ada"))


class User(BaseModel):
    name: str = Field("Ada", alias="userName")


class Login(User):
    password: str = "4111"


@dataclasses.dataclass
class Point:
    x: int = 1


@dataclasses.dataclass
class Place(Point):
    password: str = "4111"


def holder(kind, value):
    return pydantic.create_model("Holder", item=(kind, Field(alias="Item")))(Item=value)


@pytest.mark.parametrize(
    "model",
    [
        holder(User, Login()),
        holder(User | None, Login()),
        holder(BaseModel, Login()),
        holder(dict[str, list[User]], {"a": [User(), Login()]}),
        holder(tuple[Login, User], (Login(), Login())),
        holder(Any, holder(User, Login())),
        holder(Point, Place()),
        RootModel[list[User]]([Login()]),
    ],
)
def test_a_subclass_whose_fields_would_be_omitted_is_refused(model):
    with pytest.raises(Invalid, match=r"would omit (Login|Place)\.") as raised:
        encode_json({"in": model})
    assert "4111" not in str(raised.value)


def test_a_subclass_is_stored_if_its_fields_are_declared_or_hidden():
    class Hidden(User):
        password: str = Field("4111", exclude=True)

    class Alike(User):
        @pydantic.computed_field
        def length(self) -> int:
            return 3

    for value in (Login(password="other"), User()):
        model = holder(User | Login, value)
        assert type(model).model_validate_json(encode_json(model)) == model
    for kind in (Login | User, Any, pydantic.SerializeAsAny[User]):
        assert b"4111" in encode_json(holder(kind, Login()))
    for value in (Hidden(), Alike()):
        assert encode_json(holder(User, value)) == b'{"Item":{"userName":"Ada"}}'
    masked = Annotated[User, pydantic.PlainSerializer(lambda user: {"userName": user.name, "pin": "*"})]
    assert b"4111" not in encode_json(holder(masked, Login()))


def masked_cards(when_used):
    masked = Annotated[str, pydantic.PlainSerializer(lambda _: "****", when_used=when_used)]

    class ByField(BaseModel):
        card: str

        @pydantic.field_serializer("card", when_used=when_used)
        def mask(self, _):
            return "****"

    class ByModel(BaseModel):
        card: str

        @pydantic.model_serializer(mode="wrap", when_used=when_used)
        def mask(self, handler):
            return handler(self) | {"card": "****"}

    @pydantic.dataclasses.dataclass
    class Dataclass:
        card: masked

    card = ByField(card="4111")
    return [
        card,
        ByModel(card="4111"),
        Dataclass("4111"),
        RootModel[dict[str, list[masked | None]]]({"cards": ["4111"]}),
        RootModel[dict[str, Any]]({"cards": [card]}),
    ]


@pytest.mark.parametrize("when_used", ["json", "json-unless-none"])
def test_a_serializer_that_would_not_run_is_refused(when_used):
    for model in masked_cards(when_used):
        with pytest.raises(Invalid, match='when_used="always"') as raised:
            encode_json({"payment": model})
        assert "4111" not in str(raised.value)
    assert b"4111" not in encode_json(masked_cards("always"))


def test_an_excluded_field_is_not_searched_for_serializers():
    class Line(BaseModel):
        parents: list[Any] = Field(exclude=True)

    line = Line(parents=masked_cards("json"))
    line.parents.append(line)
    assert encode_json(line) == b"{}"


def test_serializers_that_hide_nothing_are_accepted():
    class Spelt(BaseModel):
        amount: Annotated[Decimal, pydantic.PlainSerializer(str, when_used="json")]
        url: pydantic.HttpUrl
        path: Path
        address: pydantic.IPvAnyAddress
        unused: Annotated[str, pydantic.PlainSerializer(len, when_used="json")] = Field("", exclude=True)

    text = b'{"amount":"1.50","url":"http://a.example/","path":"/a","address":"::1"}'
    assert encode_json(Spelt.model_validate_json(text)) == text


@pytest.mark.filterwarnings("error")
def test_a_dataclass_of_pydantic_without_rules_does_not_warn():
    @pydantic.dataclasses.dataclass
    class Card:
        limits: tuple[Decimal, ...]

    assert encode_json(Card((Decimal("1.50"),))) == b'{"limits":["1.50"]}'


def test_a_result_is_not_a_collection():
    pandas = pytest.importorskip("pandas")
    document = Document(key="a", version=0, seq=1, at=datetime.now(UTC), data={"amount": 1})
    assert pandas.DataFrame([document], columns=["a"]).assign(b=document).shape == (1, 2)
    with pytest.raises(TypeError):
        _ = "amount" in document


def test_operations_can_be_decoded():
    assert msgspec.json.decode(encode_json(Delete("t", KEY)), type=Delete) == Delete("t", str(KEY))


def test_the_client_does_not_import_pydantic():
    program = "import sys; from stele.client import *; assert 'pydantic' not in str([*sys.modules])"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


def test_a_result_can_be_inspected_without_pydantic():
    program = """
import inspect, sys
from unittest.mock import Mock
sys.modules["pydantic"] = None
from stele.client import Document
document = Document(key="a", version=0, seq=1, at=None, data={})
assert dict(inspect.getmembers(document))["key"] == "a"
Mock(spec=document)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


@any_signer
async def test_writes_take_models_and_uuids(books):
    async def work(transaction):
        await transaction.put("fees", OTHER, Fee())
        await transaction.put("fees", KEY, {})
        await transaction.put("fees", str(KEY), Fee())
        assert (await transaction.get("fees", KEY)).data == STORED
        assert [each.key async for each in transaction.scan("fees", after=KEY)] == [str(OTHER)]
        await transaction.delete("fees", OTHER)

    written = await books.with_context(Payer()).put("fees", KEY, Fee(), idempotency_key=UUID(int=1))
    assert written.key == str(KEY)
    await books.write([Put("fees", KEY, Fee())], conditions=[VersionIs("fees", KEY, 0)])
    await books.write([Put("fees", KEY, Fee())], reads=[await books.get("fees", KEY)])
    await books.transact(work, idempotency_key=UUID(int=2))
    await books.bulk([BulkLine(KEY, Fee())], table="fees", idempotency_key=UUID(int=3))
    await books.delete("fees", KEY, idempotency_key=UUID(int=4))
    history = [each async for each in books.history("fees", KEY)]
    assert [each.data for each in history] == [None, *[STORED] * 5]
    assert history[-1].context == STORED["payers"][0]
    await books.add("fees", Fee(), idempotency_key=UUID(int=5))
    await books.query("INSERT INTO fees ?", Fee())
    assert [Fee.model_validate(each.data) async for each in books.scan("fees", after=KEY)] == [Fee()] * 2
    assert await books.query("SELECT VALUE ? * 1", RootModel[Decimal](AMOUNT)) == [Decimal(AMOUNT)]


@any_signer
async def test_a_uuid_and_its_text_share_one_write_order(books):
    await asyncio.gather(*(books.put("fees", KEY if n % 3 else str(KEY), {"n": n}) for n in range(9)))
    assert all([each.data["n"] == each.version async for each in books.history("fees", KEY)])


async def test_other_calls_take_uuids(books, tmp_path):
    await books.attach("fees", KEY, b"scan", name="a", data=Fee(), idempotency_key=UUID(int=1))
    assert [await books.download("fees", KEY, "a", tmp_path / "a")] == await books.attachments("fees", KEY)
    assert await books.attachment_receipt("fees", KEY, "a")
    assert json.loads(await books.receipt("fees", KEY))["key"] == str(KEY)
    assert (await books.update("fees", KEY, set=Fee())).data == STORED
    await books.transact(lambda transaction: transaction.update("fees", KEY, set={"payer": Payer()}))
    await books.write_many([Write([Update("fees", KEY, set=Payer())], idempotency_key=UUID(int=2))])
    assert (await books.next_version("fees", KEY)).version == 4
    assert (await books.proved_table("fees", KEY)).revision.version == 3
    assert (await books.erasure_effects("fees", KEY)).files
    assert (await books.plan_versions("fees", KEY, "all", reason="asked")).documents[0].key == str(KEY)
    assert (await books.erase("fees", KEY, "all", reason="asked", idempotency_key=UUID(int=3))).key == str(
        KEY
    )
    assert (await books.place_hold("fees", key=OTHER, reason="case", future=True)).key == str(OTHER)
    await books.set_approval_rules("fees", [ApprovalRule("put", 1, (ADA.verifier_key(),))])
    await books.approve(await books.request_put("fees", OTHER, Fee()), ADA)
    assert (await books.get("fees", OTHER)).data == STORED


async def test_a_load_refuses_bare_documents(books):
    await books.bulk([{"key": "a", "data": {}}], table="fees")
    for document in ({"amount": 1}, Fee()):
        with pytest.raises(SteleError, match="BulkLine"):
            await books.bulk([document], table="fees")


async def returned(value, annotation, **options):
    """The response of a route that returns the value, and its schema in OpenAPI."""
    app = FastAPI()
    app.get("/", response_model=annotation, **options)(lambda: value)
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app") as http:
        body = (await http.get("/")).json()
    return body, app.openapi()["paths"]["/"]["get"]["responses"]["200"]["content"]["application/json"][
        "schema"
    ]


async def test_fastapi_returns_results_with_exact_amounts(books):
    results = [
        await books.put("fees", KEY, Fee()),
        await books.table("fees"),
        await books.bulk([], table="fees"),
        *[each async for each in books.history("fees", KEY)],
        await books.update("fees", KEY, add={"amount": 0}),
        await books.write([Update("fees", KEY, add={"amount": 0})]),
        await books.transact(lambda transaction: transaction.get("fees", KEY)),
        document := await books.get("fees", KEY),
    ]
    for result in results:
        kind, expected = type(result), json.loads(msgspec.json.encode(result))
        body, schema = await returned(result, kind)
        assert body == expected
        assert set(schema["required"]) <= body.keys() <= schema["properties"].keys()
        for annotation in (None, Any, dict[str, Any], dict[str, list[Document | Payer | kind | None]]):
            assert (await returned({"all": [result]}, annotation))[0] == {"all": [expected]}
    assert (await returned(document, None))[0]["data"]["amount"] == AMOUNT
    assert "data" not in (await returned(document, Document, response_model_exclude={"data"}))[0]
    assert (await returned(Payer(), Document | Payer))[0] == STORED["payers"][0]
    assert (await returned({"a": 1}, Document | dict))[0] == {"a": 1}


async def test_fastapi_returns_rows_with_exact_amounts(books, monkeypatch):
    await books.put("fees", KEY, Fee())
    rows, expected = await books.query("SELECT amount FROM fees"), [{"amount": AMOUNT}]
    for annotation in (type(rows), Any, list[dict[str, Any]]):
        assert (await returned(rows, annotation))[0] == expected
        assert (await returned({"all": rows}, dict[str, annotation]))[0] == {"all": expected}
    monkeypatch.setitem(ENCODERS_BY_TYPE, Decimal, str)  # The manual's advice for routes without annotations.
    assert jsonable_encoder(rows) == expected
