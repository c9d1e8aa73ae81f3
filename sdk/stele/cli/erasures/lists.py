"""Read, verify and show erasure lists."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from stele.cli.options.connection import Output
from stele.cli.process.exits import complain
from stele.client.erasure.lists import OTHER_KEYS
from stele.format.wording import plural
from stele.load.sources import read_exact
from stele.verify.checkpoint import Trust
from stele.verify.disclosure import hold_warnings
from stele.verify.erasure_list import (
    LIST_SIZE_BYTES_MAX,
    Erased,
    Kept,
    ListReport,
    Ranges,
    verify_erasure_list,
)
from stele.verify.errors import Unsigned, checking

RESULT_COLUMNS = ("table", "key", "versions", "outcome", "seq", "why")

_WITHOUT_RULE = {
    "shared": "its block wrote contents that stay",
    "later": "it was not in the preview",
    "request": "it waits for approvals: see stele approval list, and withdraw or refuse it",
}


def read_list(path: Path) -> bytes:
    """Read a file with an erasure list, an erasure plan, or a plan's approval. Raises InputError."""
    return read_exact(str(path), LIST_SIZE_BYTES_MAX).encode()


def verify_list_file(path: Path, policy: Trust) -> ListReport:
    """Verify an erasure list (a file that proves erasures) offline. Raises InputError, VerificationError."""
    text = read_list(path)
    try:
        with checking(f"the erasure list {path}"):
            report = verify_erasure_list(text, policy)
    except Unsigned as error:
        raise Unsigned(f"{error}. {OTHER_KEYS}") from error
    for warning in hold_warnings(text):
        complain(f"warning: {warning}")
    return report


def is_list_file(path: str) -> bool:
    """Whether `path` is a regular file that begins like an erasure list. Raises OSError."""
    if not Path(path).is_file():
        return False
    with open(path, "rb") as file:
        return b'"erasure_list"' in file.read(64)


def versions_text(ranges: Ranges) -> str:
    """Versions as --versions takes them."""
    return ",".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges)


def show_report(report: ListReport, output: Output) -> None:
    """Print what a verified erasure list reports as erased and as kept."""
    show_result(report.erased, report.kept, report.rules, output)
    erased, kept = plural(len(report.erased), "erasure"), plural(len(report.kept), "document")
    complain(f"verified: {erased} in {report.ledger}, and {kept} kept")


def show_result(
    erased: Sequence[Erased], kept: Sequence[Kept], rules: Sequence[str | None], output: Output
) -> None:
    """Print the erased and the kept revisions. `rules` has the reason for each of `kept`, if known."""
    rows = [_row(each, "erased", each.seq, each.reason) for each in erased]
    for each, rule in zip(kept, rules, strict=True):
        rows.append(_row(each, f"kept: {each.by}", each.hold, rule or _WITHOUT_RULE.get(each.by)))
    output.printer().items(rows, RESULT_COLUMNS)


def _row(entry: Erased | Kept, outcome: str, seq: int | None, why: str | None) -> dict[str, Any]:
    values = entry.table, entry.key, versions_text(entry.versions), outcome, seq, why
    return dict(zip(RESULT_COLUMNS, values, strict=True))


def advise_repeating(source: str, ledger: str = "LEDGER") -> None:
    """Say that a restore from `source` brings erased contents back and loses holds, and what to do."""
    complain(
        f"contents that were erased after {source} was made are back. Before users connect, erase them again "
        f"from your erasure lists: stele erasure repeat {ledger} LIST... --list-policy OLD_POLICY"
    )
    complain(
        f"warning: holds that were placed after {source} was made are missing, so expiry waits. Place them "
        "again before you erase anything, then run: stele retention resume"
    )
