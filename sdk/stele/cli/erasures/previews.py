"""Show what an erasure will do."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Literal

from stele.cli.erasures.lists import versions_text
from stele.cli.options.connection import Output
from stele.cli.process.exits import complain
from stele.client import BlockingLedger, ErasurePlan, Forbidden, NotFound
from stele.client.erasure.plans import has_version
from stele.client.erasure.search import hidden_files_warning, write_once_warning
from stele.format.erasure import version_ranges
from stele.format.wording import plural
from stele.verify.erasure_list import Ranges

PLAN_COLUMNS = ("table", "key", "versions", "attachments", "outcome", "why", "files")


def show_preview(plan: ErasurePlan, output: Output) -> None:
    show_warnings(plan)
    output.printer().items(_rows(plan), PLAN_COLUMNS)
    complain(f"{summary(plan)}; nothing was changed")


def show_warnings(plan: ErasurePlan) -> None:
    for each in plan.warnings:
        complain(f"warning: {each}")


def summary(plan: ErasurePlan) -> str:
    documents, contexts = (sum(bool(each.parts) for each in part) for part in (plan.documents, plan.contexts))
    kept = sum(bool(each.kept) for each in (*plan.documents, *plan.contexts))
    waiting = sum(each.approval is not None for each in plan.erasable)
    erased = f"{plural(documents, 'document')} and {plural(contexts, 'context')}"
    return f"{erased} to erase ({waiting} need approval), {kept} to keep"


def _rows(plan: ErasurePlan) -> Iterator[dict[str, Any]]:
    for each in (*plan.documents, *plan.contexts):
        rule, notes = each.approval, []
        if rule is not None:
            notes.append(f"{rule.required} of {', '.join(key.partition('+')[0] for key in rule.approvers)}")
        if each.unmatched and not plan.keep_newer:
            notes.append(f"no longer matches in version {versions_text(each.unmatched)}")
        for versions, outcome, why, files in (
            (each.versions, "erase" if rule is None else "erase if approved", "; ".join(notes), each.files),
            (each.kept, f"keep: {each.kept_by}", each.why, ()),
            (each.unmatched if plan.keep_newer else (), "keep: newer", "no longer matches", ()),
            (each.erased, "erased before", None, ()),
        ):
            if versions:
                values = *each.place, versions_text(versions), each.attachments, outcome, why or None
                yield dict(zip(PLAN_COLUMNS, (*values, list(files) or None), strict=True))


def plan_lines(plan: ErasurePlan) -> Iterator[str]:
    """The lines that preview an erasure plan before the user confirms it."""
    for row in _rows(plan):
        why = f" ({row['why']})" if row["why"] else ""
        files = f", with the files {', '.join(map(repr, row['files']))}" if row["files"] else ""
        yield f"{row['table']}  {row['key']}  versions {row['versions']}  {row['outcome']}{why}{files}"


def effect_lines(ledger: BlockingLedger, table: str, key: str, versions: Ranges | None) -> Iterator[str]:
    """Yield lines on the side effects of erasing `versions` (None: all), such as the loss of attachments."""
    try:
        effects = ledger.erasure_effects(table, key)
    except NotFound:
        return  # The erasure or the signature reports the missing table.
    except Forbidden:
        yield hidden_files_warning(table)
        return
    if effects.write_once:
        yield f"warning: {write_once_warning(table)}"
    if effects.files is None:
        yield hidden_files_warning(table)
    for each in effects.files or ():
        if versions is None or has_version(versions, each.version):
            yield f"erasing version {each.version} includes the file {each.name!r} ({each.size_bytes} bytes)"


def announce_effects(
    ledger: BlockingLedger, table: str, key: str, versions: Sequence[int] | Literal["all"]
) -> None:
    for line in effect_lines(ledger, table, key, None if versions == "all" else version_ranges(versions)):
        complain(line)
