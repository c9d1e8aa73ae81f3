"""Measures `stele gateway logs` beside `stele bulk`, which loads the same keys and documents."""

import asyncio
import io
import json
import os
import re
import secrets
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

import aiohttp
from opentelemetry.proto.logs.v1.logs_pb2 import SEVERITY_NUMBER_INFO, LogsData

from bench import limits, processes, throughput
from bench.connection import BenchmarkError
from bench.stele import Stele
from chaos.lab import builds
from stele.client import Client
from stele.format.times import format_time
from stele.receiver.json_records import json_records
from stele.receiver.limits import BODY_SIZE_BYTES_MAX
from stele.receiver.otlp_encodings import Protobuf
from stele.receiver.otlp_records import otlp_records
from stele.receiver.records import KeyRules, Record

RATES_HEAD = (
    "| form | build | stele bulk, a second | receiver | ratio | receiver's memory, MB |\n"
    "|:--|:--|--:|--:|--:|--:|"
)
LARGEST_HEAD = "| largest body | build | statuses | seconds | receiver's memory, MB |\n|:--|:--|:--|--:|--:|"
_FIRST_TIME_US = 1_800_000_000_000_000
_PATHS = {"json": "/", "otlp": "/v1/logs"}
_CONTENT_TYPES = {"json": "application/x-ndjson", "otlp": Protobuf.content_type}


@dataclass(frozen=True)
class _Build:
    """The code of a receiver. The nodes always run this checkout's code."""

    name: str
    python_path: str | None = None


_OWN = _Build("this one")


@dataclass(frozen=True)
class _Reception:
    statuses: list[int]
    documents: int
    duration_s: float
    memory_bytes: int


async def run(stele: Stele, records: int, against: str | None, report: Callable[[str], None]) -> None:
    leader = await stele.leader()
    endpoint = f"http://{leader.host}:{leader.port}"
    os.environ.update(STELE_ENDPOINTS=endpoint, STELE_STATE_DIR=str(stele.folder / "state"))
    compared = [_OWN]
    if against:
        places = builds.of_commit(against, stele.folder / "build")
        compared.append(_Build(against, builds.python_path(places)))
    async with Client(endpoint) as client:
        await _measure_rates(stele, client, compared, records, report)
        await _measure_largest(stele, client, compared, report)


async def _measure_rates(
    stele: Stele, client: Client, compared: list[_Build], records: int, report: Callable[[str], None]
) -> None:
    numbers, step = range(records), limits.LOGS_BATCH_RECORDS
    report(RATES_HEAD)
    for form, encode in (("json", _json_lines), ("otlp", _otlp)):
        bodies = [encode(numbers[start : start + step]) for start in numbers[::step]]
        source = stele.folder / f"{form}.ndjson"
        with source.open("wb") as file:
            for record in (record for body in bodies for record in _records(form, body)):
                file.write(b'{"key":"%b","data":%b}\n' % (record.key.encode(), record.document))
        ledger = await _new_ledger(client)
        await throughput.rest([stele])
        bulk_s, _ = processes.run_stele(("bulk", ledger, "events", source), stele.folder / "bulk.log")
        # In both orders, because the first run after the load meets its compactions.
        for build in (*compared, *reversed(compared)):
            await throughput.rest([stele])
            result = await _receive(client, stele.folder, build, form, bodies)
            if set(result.statuses) != {200}:
                raise BenchmarkError(f"the receiver answered {sorted(set(result.statuses))}")
            rates = f"{records / bulk_s:,.0f} | {records / result.duration_s:,.0f}"
            ratio = bulk_s / result.duration_s
            report(f"| {form} | {build.name} | {rates} | {ratio:.2f} | {result.memory_bytes / 1e6:.0f} |")
            _check(result, records, limits.LOGS_MEMORY_BYTES_MAX)
    report(
        f"\n{limits.LOGS_SENDERS} senders, batches of {step}. The aim is a ratio of {limits.LOGS_RATIO_MIN}."
    )


async def _measure_largest(
    stele: Stele, client: Client, compared: list[_Build], report: Callable[[str], None]
) -> None:
    report(f"\n{LARGEST_HEAD}")
    for form, records, body in _largest_bodies():
        for build in compared:
            result = await _receive(client, stele.folder, build, form, [body] * limits.LOGS_SENDERS)
            case = f"{form}, {records:,} in {len(body) / 1e6:.1f} MB"
            figures = f"{result.duration_s:.1f} | {result.memory_bytes / 1e6:.0f}"
            report(f"| {case} | {build.name} | {' '.join(map(str, result.statuses))} | {figures} |")
            if build is _OWN:
                if set(result.statuses) - {503} != {200}:
                    raise BenchmarkError("the receiver refused a body within its limit")
                # Equal OTLP requests are stored once.
                copies = result.statuses.count(200) if form == "json" else 1
                _check(result, records * copies, limits.LOGS_LARGEST_MEMORY_BYTES_MAX)
    report(f"\n{limits.LOGS_SENDERS} senders post the body at once, and do not retry a 503.")


def _largest_bodies() -> Iterator[tuple[str, int, bytes]]:
    """The form, the number of records and the body."""
    yield "json", 1, b'{"text":"'.ljust(BODY_SIZE_BYTES_MAX - 2, b"x") + b'"}'
    sample = range(1_000_000, 1_001_000)  # Numbers of the same length give records of the same size.
    for form, encode in (("json", _json_lines), ("otlp", _otlp)):
        records = BODY_SIZE_BYTES_MAX // len(encode(sample)) * len(sample)
        yield form, records, encode(range(sample.start, sample.start + records))


def _check(result: _Reception, records: int, memory_bytes_max: int) -> None:
    if result.documents != records:
        raise BenchmarkError(f"the receiver has stored {result.documents} of {records} records")
    if result.memory_bytes > memory_bytes_max:
        raise BenchmarkError("the receiver took more memory than it may")


async def _new_ledger(client: Client) -> str:
    name = f"logs-{secrets.token_hex(4)}"
    await client.create_ledger(name)
    await client.ledger(name).create_table("events", write_once=True)
    return name


async def _receive(client: Client, folder: Path, build: _Build, form: str, bodies: list[bytes]) -> _Reception:
    """Send the bodies through a new receiver into a new ledger."""
    ledger = await _new_ledger(client)
    log = folder / f"{ledger}.log"
    command = processes.stele_command(("gateway", "logs", ledger, "--listen", "127.0.0.1:0"))
    receiver = processes.start(command, log, build.python_path)
    try:
        deadline_s = time.monotonic() + limits.START_TIMEOUT_S
        while not (address := re.search(r"listening on (\S+)\n", await asyncio.to_thread(log.read_text))):
            if receiver.poll() is not None or time.monotonic() > deadline_s:
                raise BenchmarkError(f"the receiver did not start; see {log}")
            await asyncio.sleep(0.1)
        remaining, began_s = iter(bodies), time.perf_counter()
        sent = await asyncio.gather(*(_send(address[1], form, remaining) for _ in range(limits.LOGS_SENDERS)))
        duration_s, memory_bytes = time.perf_counter() - began_s, processes.memory_bytes(receiver.pid)[1]
    finally:
        processes.stop([receiver])
    usage = await client.ledger(ledger).usage()
    documents = sum(table.documents for table in usage.tables if table.table == "events")
    return _Reception(sorted(chain.from_iterable(sent)), documents, duration_s, memory_bytes)


async def _send(address: str, form: str, bodies: Iterator[bytes]) -> list[int]:
    """The status of each request."""
    statuses = []
    async with aiohttp.ClientSession(headers={"Content-Type": _CONTENT_TYPES[form]}) as session:
        for body in bodies:
            async with session.post(f"http://{address}{_PATHS[form]}", data=io.BytesIO(body)) as response:
                statuses.append(response.status)
    return statuses


def _records(form: str, body: bytes) -> Iterator[Record]:
    return json_records(body, KeyRules()) if form == "json" else otlp_records(Protobuf(), body, KeyRules())


def _attributes(number: int) -> dict[str, str]:
    return {"user": f"user-{number % 1000}", "action": "invoice.read", "target": f"invoice-{number}"}


def _json_lines(numbers: range) -> bytes:
    fields = {"level": "INFO", "service": "billing", "message": "an invoice was read"}
    return "".join(
        json.dumps({"time": format_time(_FIRST_TIME_US + number), **fields, **_attributes(number)}) + "\n"
        for number in numbers
    ).encode()


def _otlp(numbers: range) -> bytes:
    request = LogsData()
    resource = request.resource_logs.add()
    resource.resource.attributes.add(key="service.name").value.string_value = "billing"
    scope = resource.scope_logs.add()
    scope.scope.name = "audit"
    for number in numbers:
        record = scope.log_records.add(severity_text="INFO", severity_number=SEVERITY_NUMBER_INFO)
        record.time_unix_nano = record.observed_time_unix_nano = (_FIRST_TIME_US + number) * 1000
        record.body.string_value = "an invoice was read"
        for name, value in _attributes(number).items():
            record.attributes.add(key=name).value.string_value = value
    return bytes(request.SerializeToString())
