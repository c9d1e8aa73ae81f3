"""`stele sink`: copy a ledger's changes to Delta Lake, Kafka or a webhook."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter
from cyclopts.validators import Number

from stele.cli.options.connection import CONNECTION, SESSION, Connection, Flag, Session, read_policy
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.process.running import needing_extra, run_until_stopped
from stele.client import TrustPolicy
from stele.common.files import NotPrivate, read_private
from stele.common.text import NotText, restored
from stele.sink.destination import Destination
from stele.sink.position_file import PositionFile

sink_app = App(name="sink", help="Copy changes to Delta Lake, Kafka or a webhook as they are committed.")

_SECRETS_SIZE_BYTES_MAX = 1 << 20

Interval = Annotated[
    float, Parameter(validator=Number(gte=0, lte=3600), help="Seconds for which a batch is gathered.")
]
Position = Annotated[
    Path, Parameter(env_var="STELE_SINK_POSITION_FILE", help="The file in which the sink keeps its position.")
]
First = Annotated[
    int | None,
    Parameter(
        name="--from",
        validator=Number(gte=0),
        help="The first block, if the position file is new; by default 0. It also confirms a new address.",
    ),
]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class SinkOptions:
    """The options of all sinks."""

    table: Annotated[tuple[str, ...], Parameter(negative="")] = ()
    """Only this table; may be repeated."""

    once: Flag = False
    """End when caught up, or after failures for --timeout-s."""

    metrics_listen: Annotated[str | None, Parameter(env_var="STELE_SINK_METRICS_LISTEN")] = None
    """Serve Prometheus metrics at this HOST:PORT."""

    connection: Connection = CONNECTION


SINK_DEFAULTS = SinkOptions()


@sink_app.command
def delta(
    ledger: str,
    location: str,
    /,
    *,
    series: Flag = False,
    accept_gap: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    target_policy: Path | None = None,
    interval_s: Interval = 5.0,
    how: SinkOptions = SINK_DEFAULTS,
) -> None:
    """Keep the revisions and the current documents in Delta Lake tables, exactly once.

    Parameters
    ----------
    location
        A directory, or s3://bucket/folder.
    series
        LEDGER is a series. Copy each of its periods to LOCATION/PERIOD.
    accept_gap
        With --series: continue although this period was deleted before it was fully copied; may be repeated.
    target_policy
        The trust policy of a cluster behind the same proxy, to which the ledger may move. Needs --policy.
    """
    if accept_gap and not series:
        raise UsageError("--accept-gap needs --series")
    if target_policy is not None and series:
        raise UsageError(
            "--series cannot be combined with --target-policy: it lists the ledgers of one cluster"
        )
    if target_policy is not None and not how.connection.trusts:
        raise UsageError("--target-policy needs --policy, that of the ledger's present cluster")
    trust = _trust(how.connection)
    if target_policy is not None:
        trust = TrustPolicy.any_of(trust, read_policy(target_policy))
    with needing_extra("delta"):
        from stele.sink.delta.destination import DeltaDestination

        if series:
            asyncio.run(_follow_series(ledger, location, accept_gap, how, interval_s, trust))
        else:
            asyncio.run(_follow(ledger, DeltaDestination(location), how, interval_s, trust))


@sink_app.command
def kafka(
    ledger: str,
    topic: str,
    /,
    *,
    brokers: Annotated[str, Parameter(env_var="STELE_KAFKA_BROKERS")],
    position_file: Position,
    properties_file: Annotated[Path | None, Parameter(env_var="STELE_KAFKA_PROPERTIES_FILE")] = None,
    from_seq: First = None,
    interval_s: Interval = 0.05,
    how: SinkOptions = SINK_DEFAULTS,
) -> None:
    """Send each change to a Kafka topic, at least once and in order for each key.

    Parameters
    ----------
    brokers
        HOST:PORT of one or more brokers, separated by commas.
    properties_file
        A private file with librdkafka's properties as name=value, such as those for TLS and SASL.
    """
    with needing_extra("kafka"):
        from stele.sink.kafka import KafkaDestination, parse_properties

        properties = parse_properties(_private_text(properties_file)) if properties_file else {}
        properties["bootstrap.servers"] = brokers
        destination = KafkaDestination(topic, properties, PositionFile(position_file, from_seq))
        asyncio.run(_follow(ledger, destination, how, interval_s))


@sink_app.command
def webhook(
    ledger: str,
    url: str,
    /,
    *,
    position_file: Position,
    secret_file: Annotated[Path | None, Parameter(env_var="STELE_WEBHOOK_SECRET_FILE")] = None,
    from_seq: First = None,
    interval_s: Interval = 0.05,
    how: SinkOptions = SINK_DEFAULTS,
) -> None:
    """Post each change as a signed webhook, at least once and in order for each key.

    Parameters
    ----------
    secret_file
        A private file with one secret (whsec_…) on each line. STELE_WEBHOOK_SECRET may hold them instead.
    """
    secrets = _private_text(secret_file) if secret_file else os.environ.get("STELE_WEBHOOK_SECRET")
    if secrets is None:
        raise UsageError("give --secret-file, or set STELE_WEBHOOK_SECRET")
    with needing_extra("webhooks"):
        from stele.sink.webhook import WebhookDestination

        destination = WebhookDestination(url, secrets.split(), PositionFile(position_file, from_seq))
        asyncio.run(_follow(ledger, destination, how, interval_s))


@sink_app.command(name="compare")
def compare_copy(ledger: str, location: str, /, *, session: Session = SESSION) -> Exit:
    """Compare Delta Lake tables with the verified journal. Ends with exit code 6 if they differ.

    Parameters
    ----------
    location
        The directory or s3://bucket/folder of `stele sink delta`, or one period's folder in it.
    """
    with needing_extra("delta"):
        from stele.sink.delta.compare import Comparison, compare

    async def compared() -> Comparison:
        async with session.open_async(_trust(session), session.memory()) as client:
            return await compare(client.ledger(ledger), location)

    found = asyncio.run(compared())
    for kind, table, key, version in found.examples:
        complain(f"{kind}: {table}" + ("" if key is None else f", version {version} of {key!r}"))
    complain(f"compared {_extent(0, found.seq, found.tables)}")
    if found.later_blocks:
        complain(f"{found.later_blocks} later block(s) of the ledger were not compared")
    result = {"result": "differs" if found.examples else "equal", "seq": found.seq, "rows": found.rows}
    session.printer().item({**result, **found.counts, "unchecked": found.unchecked})
    return Exit.VERIFICATION_FAILED if found.examples else Exit.OK


def _extent(first_seq: int, last_seq: int, tables: tuple[str, ...]) -> str:
    return f"blocks {first_seq} to {last_seq}" + (f" (only {', '.join(tables)})" if tables else "")


def _verdict(first_seq: int, last_seq: int, tables: tuple[str, ...]) -> str:
    """Return the final message of a run with --once: which blocks are known to have been delivered."""
    unknown = f"the position file does not show that this destination has blocks before {first_seq}"
    if first_seq > last_seq:
        return f"nothing was sent: the ledger ends with block {last_seq}, and {unknown}"
    known = f"caught up with block {last_seq}: delivered {_extent(first_seq, last_seq, tables)}"
    return f"{known}; {unknown}" if first_seq else known


def _trust(connection: Connection) -> TrustPolicy:
    if not connection.trusts:
        complain("without --policy or --verifier-key, the first key that the server shows is trusted")
    return connection.trust() or TrustPolicy.on_first_use()


async def _follow(
    ledger: str,
    destination: Destination,
    how: SinkOptions,
    interval_s: float,
    trust: TrustPolicy | None = None,
) -> None:
    from stele.sink.consumer import Sink

    if how.connection.trusts and trust is None:
        complain("events are not proved: the policy or key has no effect on this sink")
    async with how.connection.open_async(trust, how.connection.memory()) as client:
        sink = Sink(client.ledger(ledger), destination, how.table, interval_s=interval_s)
        work = sink.run(once=True, timeout_s=how.connection.timeout_s) if how.once else sink.run()
        if await run_until_stopped(work, sink.metrics, how.metrics_listen, once=how.once):
            complain(_verdict(sink.first_seq, sink.metrics.position_seq, how.table))


async def _follow_series(
    series: str,
    location: str,
    accepted_gaps: tuple[str, ...],
    how: SinkOptions,
    interval_s: float,
    trust: TrustPolicy,
) -> None:
    from stele.sink.delta.series import SeriesSink

    async with how.connection.open_async(trust, how.connection.memory()) as client:
        sink = SeriesSink(
            client, series, location, how.table, interval_s=interval_s, accepted_gaps=accepted_gaps
        )
        work = sink.run(once=True, timeout_s=how.connection.timeout_s) if how.once else sink.run()
        if await run_until_stopped(work, sink.metrics, how.metrics_listen, once=how.once):
            complain(f"caught up with series {series}")
            for period, seq in sink.last_seqs().items():
                unchecked = "not checked, because its ledger is gone (see lost_periods) or has just begun"
                complain(f"{period}: {unchecked if seq is None else _extent(0, seq, how.table)}")


def _private_text(path: Path) -> str:
    try:
        return restored(read_private(path, _SECRETS_SIZE_BYTES_MAX))
    except NotPrivate as error:
        raise InputError(str(error)) from error
    except NotText as error:
        raise InputError(f"{path} is not a text file") from error
