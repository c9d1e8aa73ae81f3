"""Measures `stele gateway logs` beside `stele bulk`, which loads the same keys and documents."""

import asyncio
import io
import json
from collections.abc import AsyncIterator, Iterator
from time import perf_counter

import aiohttp
from opentelemetry.proto.logs.v1.logs_pb2 import SEVERITY_NUMBER_INFO, LogsData

from bench import limits
from bench.common.cluster import Cluster
from bench.common.connection import expect
from bench.common.nodes import documents_in
from bench.common.rounds import rest
from bench.integrations.rates import BULK, Plan, Rates
from stele.common.files import write_private
from stele.format.times import format_time
from stele.receiver.json_records import json_records
from stele.receiver.otlp_encodings import Protobuf
from stele.receiver.otlp_records import otlp_records
from stele.receiver.records import KeyRules, Record

_FIRST_TIME_US = 1_800_000_000_000_000
_PATHS = {"json": "/", "otlp": "/v1/logs"}
_CONTENT_TYPES = {"json": "application/x-ndjson", "otlp": Protobuf.content_type}


async def measure(cluster: Cluster, plan: Plan) -> AsyncIterator[Rates]:
    numbers, step = range(plan.rows), limits.LOGS_BATCH_RECORDS
    write_private(secret := cluster.folder / "key-secret", b"the secret of a benchmark")
    for form, encode in (("json", _json_lines), ("otlp", _otlp)):
        bodies = [encode(numbers[start : start + step]) for start in numbers[::step]]
        source, loaded, received = cluster.folder / f"{form}.ndjson", f"{form}-loaded", f"{form}-received"
        with source.open("wb") as file:
            for record in (record for body in bodies for record in _records(form, body)):
                file.write(b'{"key":"%b","data":%b}\n' % (record.key.encode(), record.document))
        for name in (loaded, received):
            await cluster.client.create_ledger(name)
            await cluster.client.ledger(name).create_table("events", write_once=True)
        bulk_s = await cluster.timed("bulk", loaded, "events", source)
        async with cluster.gateway("logs", received, f"--key-secret-file={secret}") as address:
            await rest([cluster])
            remaining, began_s = iter(bodies), perf_counter()
            await asyncio.gather(*(_send(address, form, remaining) for _ in range(limits.LOGS_SENDERS)))
            elapsed_s = perf_counter() - began_s
        expect(await documents_in(cluster.client.ledger(received), "events"), plan.rows)
        yield Rates(f"receiver, {form} in batches of {step}", BULK, plan.rows / elapsed_s, plan.rows / bulk_s)


async def _send(address: str, form: str, bodies: Iterator[bytes]) -> None:
    async with aiohttp.ClientSession(headers={"Content-Type": _CONTENT_TYPES[form]}) as session:
        for body in bodies:
            async with session.post(f"http://{address}{_PATHS[form]}", data=io.BytesIO(body)) as response:
                expect(response.status, 200)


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
