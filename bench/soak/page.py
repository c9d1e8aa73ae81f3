"""Writes the result of a soak as a page with charts, and as a section of the manual."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from math import inf

from bench import limits
from bench.common.connection import Measurement
from bench.soak.chart import chart
from bench.soak.judge import gaps_s
from bench.soak.record import Plan, Record, Usage
from chaos.checkers import leaks
from chaos.history import Operation
from stele.common.files import write_whole

_LATENCY_INTERVALS = 240
_RESOURCES: dict[str, tuple[str, Callable[[Usage], float]]] = {
    "memory": ("Memory without workers, MB", lambda each: each.process.memory_bytes / 1e6),
    "descriptors": ("Open descriptors", lambda each: each.descriptors),
    "disk": ("Data directory, MB", lambda each: each.disk_bytes / 1e6),
}


def write(plan: Plan, notes: Sequence[str], record: Record, history: Sequence[Operation]) -> str:
    """Write the page, and return the section for docs/concepts/performance.md.

    `notes` describe the machine and the commit.
    """
    failures = Counter(" ".join(str(each).replace("`", "'").split()) for each in record.failures)
    gaps = list(gaps_s(history, record))
    summary = _summary(plan, record, history, gaps)
    lines = [
        "# Soak test\n",
        *summary,
        "",
        *(f"- {each}" for each in notes),
        "\n## Failures\n",
        "Each line names a broken promise, and what happened.\n" if failures else "None.",
        *(f"- `{what}`" + (f" ({times:,} times)" if times > 1 else "") for what, times in failures.items()),
        "\n## Events\n",
        "| minute | event | seconds | longest pause, s | result |\n|--:|:--|--:|--:|:--|",
    ]
    for name, began_s, ended_s, result in record.events:
        pause_s = max(length_s for at_s, length_s in gaps if began_s - length_s <= at_s <= ended_s)
        lines.append(f"| {began_s / 60:.1f} | {name} | {ended_s - began_s:.1f} | {pause_s:.2f} | {result} |")
    lines += ["\n## Growth\n", *growth(record.usage), "\n## Charts"]
    links = []
    for name, drawing in _charts(record, history):
        file = plan.output.with_name(f"{plan.output.stem}-{name}.svg")
        write_whole(file, drawing.encode())
        lines.append(f"\n![A chart of {name} during the run]({file.name})")
        links.append(f"[{name}](../images/{file.name})")
    write_whole(plan.output, "\n".join([*lines, ""]).encode())
    charts = f"\nThe run has charts of {', '.join(links[:-1])} and {links[-1]}."
    return "\n".join(["## Soak test\n", *summary, charts])


def _summary(
    plan: Plan,
    record: Record,
    history: Sequence[Operation],
    gaps: Sequence[tuple[float, float]],
) -> list[str]:
    options = f"--documents {plan.documents} --minutes {plan.minutes:g} --rate-per-s {plan.rate_per_s:g}"
    return [
        f"Three nodes with {plan.documents:,} documents ran under a steady load",
        f"for {record.elapsed_s / 60:.1f} minutes.",
        "**The run failed.**"
        if record.failures
        else "**The run passed.** The journal verified, and has each acknowledged write once.",
        f"The nodes acknowledged {sum(each.outcome == 'ok' for each in history):,} of {len(history):,} puts",
        "of payments into a table with a provable index.",
        f"Clients verified {record.verified_writes:,} of these puts, {record.verified_reads:,} reads",
        f"and {record.proved_sums:,} sums under a trust policy.",
        f"From the second upgrade on, a gateway committed {len(record.committed_orders):,} nested",
        f"transactions, {sum(len(each) - 1 for each in record.customers.values()):,} cascading deletes and",
        f"{len(record.migrations_s)} migrations, and an archiver ran.",
        "Sampled every second, the archive was at most",
        f"{record.archive_lag_s:.1f} seconds behind.",
        "In the end, all nodes and the archiver were killed under load."
        if record.lost_s is not None
        else "The run ended before the planned loss of all nodes.",
        f"The restore from the archive lacked {record.lacking_s:.1f} seconds of acknowledged writes."
        if record.lacking_s is not None
        else "The archive was not restored.",
        f"The rehearsed restore had three voters after {record.restore_s:.0f} seconds."
        if record.restore_s is not None
        else "No restored cluster had three voters.",
        "Nodes and clients shared one machine, with TLS and access control.\n",
        *_parts(record, history, gaps),
        f'The command was `make soak SOAK="{options} --previous {plan.previous}"`.',
    ]


def _parts(
    record: Record, history: Sequence[Operation], gaps: Sequence[tuple[float, float]]
) -> Iterator[str]:
    """A table of the run's two parts. Pauses and puts count where they began."""
    upgraded_s = max((each.ended_s for each in record.events if each.name == "upgrade"), default=inf)
    puts = [(record.at_s(each.invoked_ns), (each.completed_ns - each.invoked_ns) / 1e9) for each in history]
    yield "| part | minutes | longest pause of writes, s | slowest put, s |\n|:--|--:|--:|--:|"
    for name, from_s, to_s in (
        ("upgrade, return and second upgrade", 0, upgraded_s),
        ("afterwards", upgraded_s, inf),
    ):
        if from_s <= record.elapsed_s:
            pause_s, put_s = (
                max((took_s for at_s, took_s in each if from_s <= at_s < to_s), default=0)
                for each in (gaps, puts)
            )
            minutes = (min(to_s, record.elapsed_s) - from_s) / 60
            yield f"| {name} | {minutes:.1f} | {pause_s:.1f} | {put_s:.1f} |"
    yield ""


def growth(usage: Sequence[Usage]) -> Iterator[str]:
    """Lines that say whether the resources of the longest-lived process level off."""
    lives = defaultdict(list)
    for each in usage:
        lives[each.process.node, each.process.pid].append(each)
    life = max(lives.values(), key=len, default=[])
    if len(life) < leaks.SAMPLES_MIN:
        yield "No node ran long enough to show whether its resources level off."
        return
    minutes = (life[-1].at_s - life[0].at_s) / 60
    yield f"Node {life[0].process.node} ran for {minutes:.1f} minutes without a restart."
    yield "The table compares its medians in two quarters of that time."
    yield "Each put adds a document, so the data directory and its table files grow with the ledger."
    yield "Descriptors follow those files and the clients' connections."
    yield "The connections move with the leadership."
    yield f"A resource levels off if it grew by at most {limits.SOAK_LEVEL_GROWTH_MAX:.0%}.\n"
    yield "| resource | second quarter | last quarter | levels off |\n|:--|--:|--:|:--|"
    rows = {title: [*map(value, life)] for title, value in _RESOURCES.values()}
    rows["Descriptors without the store's table files"] = [
        each.descriptors - each.table_files for each in life
    ]
    for title, values in rows.items():
        before, after = leaks.quarters(values)
        is_level = after <= before * (1 + limits.SOAK_LEVEL_GROWTH_MAX)
        yield f"| {title} | {before:,.0f} | {after:,.0f} | {'yes' if is_level else 'no'} |"


def _charts(record: Record, history: Sequence[Operation]) -> Iterator[tuple[str, str]]:
    width_s, intervals = (
        max(1, record.elapsed_s / _LATENCY_INTERVALS),
        defaultdict[float, Measurement](Measurement),
    )
    for put in history:
        began_s = record.at_s(put.invoked_ns) // width_s * width_s
        intervals[began_s].latencies_s.append((put.completed_ns - put.invoked_ns) / 1e9)
    latencies = {
        name: [(at_s, intervals[at_s].percentile_ms(percent)) for at_s in sorted(intervals)]
        for name, percent in (("highest", 100), ("p99", 99), ("median", 50))
    }
    yield "latency", chart("Latency of a put, ms", latencies, record, is_log=True)
    for name, (title, value) in _RESOURCES.items():
        by_node = defaultdict(list)
        for each in record.usage:
            by_node[each.process.node].append((each.at_s, value(each)))
        yield name, chart(title, by_node, record)
