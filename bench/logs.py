"""Measures `stele gateway logs` beside `stele bulk`, which loads the same keys and documents."""

import asyncio
import json
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import aiohttp
from opentelemetry.proto.logs.v1.logs_pb2 import SEVERITY_NUMBER_INFO, LogsData

from bench import limits, processes, throughput
from bench.connection import BenchmarkError
from bench.stele import Stele
from stele.client import Client
from stele.format.times import format_time
from stele.receiver.json_records import json_records
from stele.receiver.otlp_encodings import Protobuf
from stele.receiver.otlp_records import otlp_records
from stele.receiver.records import KeyRules, Record

HEAD = "| form | stele bulk, a second | receiver | ratio | receiver's memory, MB |\n|:--|--:|--:|--:|--:|"
_FIRST_TIME_US = 1_800_000_000_000_000


async def run(stele: Stele, records: int, report: Callable[[str], None]) -> None:
    leader = await stele.leader()
    endpoint = f"http://{leader.host}:{leader.port}"
    os.environ.update(STELE_ENDPOINTS=endpoint, STELE_STATE_DIR=str(stele.folder / "state"))
    numbers, step = range(records), limits.LOGS_BATCH_RECORDS
    report(HEAD)
    for form, path, encode in (("json", "/", _json_lines), ("otlp", "/v1/logs", _otlp)):
        bodies = [encode(numbers[start : start + step]) for start in numbers[::step]]
        source = stele.folder / f"{form}.ndjson"
        with source.open("wb") as file:
            for record in (record for body in bodies for record in _records(form, body)):
                file.write(b'{"key":"%b","data":%b}\n' % (record.key.encode(), record.document))
        async with Client(endpoint) as client:
            for name in (f"{form}-loaded", f"{form}-received"):
                await client.create_ledger(name)
                await client.ledger(name).create_table("events", write_once=True)
        await throughput.rest([stele])
        bulk_s, _ = processes.run_stele(
            ("bulk", f"{form}-loaded", "events", source), stele.folder / "bulk.log"
        )
        await throughput.rest([stele])
        received_s, memory_bytes = await _receive(
            f"{form}-received", path, bodies, stele.folder / f"{form}.log"
        )
        async with Client(endpoint) as client:
            usage = await client.ledger(f"{form}-received").usage()
        if (stored := sum(table.documents for table in usage.tables if table.table == "events")) != records:
            raise BenchmarkError(f"the receiver has stored {stored} of {records} records")
        rates = f"{records / bulk_s:,.0f} | {records / received_s:,.0f} | {bulk_s / received_s:.2f}"
        report(f"| {form} | {rates} | {memory_bytes / 1e6:.0f} |")
        if memory_bytes > limits.LOGS_MEMORY_BYTES_MAX:
            raise BenchmarkError("the receiver took more memory than it may")
    report(
        f"\n{limits.LOGS_SENDERS} senders, batches of {step}. The aim is a ratio of {limits.LOGS_RATIO_MIN}."
    )


async def _receive(ledger: str, path: str, bodies: list[bytes], log: Path) -> tuple[float, int]:
    """The time to send all bodies, and the highest memory of the receiver."""
    command = processes.stele_command(("gateway", "logs", ledger, "--listen", "127.0.0.1:0"))
    receiver = processes.start(command, log)
    try:
        deadline_s = time.monotonic() + limits.START_TIMEOUT_S
        while not (address := re.search(r"listening on (\S+)\n", await asyncio.to_thread(log.read_text))):
            if receiver.poll() is not None or time.monotonic() > deadline_s:
                raise BenchmarkError(f"the receiver did not start; see {log}")
            await asyncio.sleep(0.1)
        url, remaining, began_s = f"http://{address[1]}{path}", iter(bodies), time.perf_counter()
        await asyncio.gather(*(_send(url, remaining) for _ in range(limits.LOGS_SENDERS)))
        return time.perf_counter() - began_s, processes.memory_bytes(receiver.pid)[1]
    finally:
        processes.stop([receiver])


async def _send(url: str, bodies: Iterator[bytes]) -> None:
    content_type = "application/x-ndjson" if url.endswith("/") else Protobuf.content_type
    async with aiohttp.ClientSession(headers={"Content-Type": content_type}) as session:
        for body in bodies:
            async with session.post(url, data=body) as response:
                if response.status != 200:
                    raise BenchmarkError(
                        f"the receiver answered {response.status}: {await response.read()!r}"
                    )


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
