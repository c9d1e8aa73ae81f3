"""Show an approver what a request changes, and ask before signing it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from stele.cli.erasures.previews import effect_lines
from stele.cli.options.connection import Session
from stele.cli.terminal.confirmation import is_agreed
from stele.client import Approval, BlockingLedger, Conflict, NotFound
from stele.client.documents.approvals import statement_of

_MEMBERS = ("op", "table", "key", "version", "versions", "reason", "by", "expires")
_encode = msgspec.json.Encoder(order="sorted").encode


def is_confirmed(session: Session, ledger: BlockingLedger, request: Approval, name: str) -> bool:
    """Show an approval request on standard error, and ask on the terminal whether `name` signs it.

    Raises UsageError without a terminal, and the errors of `statement_of`. Raises Conflict if the request is
    not based on the document's current version, or on the current approval rules.
    """
    statement_of(request)  # Refuses a request that hides its document.
    return is_agreed(
        _review(session, ledger, request),
        f"Sign this as {name}?",
        otherwise="sign the output of stele approval show -o json, as @FILE, or give --yes to sign without "
        "reading",
    )


def _check_version(request: Approval, following: int) -> None:
    """Raise Conflict unless a request fits the shown document, whose next version is `following`.

    Otherwise the approver could review one version, and sign a change that applies to a later version.
    """
    if request.op == "erase":
        version = max((last for _, last in request.versions), default=-1)
        fits = version < following
    else:
        version, fits = request.version or 0, request.version == following
    if not fits:
        raise Conflict(
            f"the request is for version {version}, and the document's next version is {following}: nothing "
            "was signed; ask for approvals again"
        )


def _review(session: Session, ledger: BlockingLedger, request: Approval) -> Iterator[str]:
    """Yield the lines that an approver reads: the request, and each document field or rule it changes."""
    for name in _MEMBERS:
        value = getattr(request, name)
        if value not in (None, ()):
            yield f"{name.ljust(8)}  {value if isinstance(value, str) else _encode(value).decode()}"
    no_signers = "hidden from your role" if "signers" in request.withheld else "nobody yet"
    yield f"signers   {', '.join(each.partition('+')[0] for each in request.signers) or no_signers}"
    if request.obstacle:
        yield f"this cannot be carried out now: {request.obstacle}"
    before: dict[str, Any] = {}
    # Only the signature of a put covers `data`.
    after: dict[str, Any] = (request.data or {}) if request.op == "put" else {}
    is_proved = session.trusts
    if request.op == "rules":
        what = "the present rules"
        present = ledger.approval_rules(request.table)
        if request.since != present.since:
            raise Conflict(
                f"the request replaces the rules of block {request.since}, and the present ones are of block "
                f"{present.since}: nothing was signed; ask for approvals again"
            )
        before = {each.operation: each for each in present.rules}
        after = {each.operation: each for each in request.rules}
    else:
        what = "the present document"
        try:
            found = ledger.get(request.table, request.key or "")
        except NotFound:
            what = "no present document"
            # A deleted document has versions too, and only this read proves their number.
            _, following, is_present = ledger.next_version(request.table, request.key or "")
            if is_present:
                raise Conflict(
                    f"{request.key!r} was written just now: nothing was signed; repeat the command"
                ) from None
            _check_version(request, following)
        else:
            what = f"version {found.version}"
            _check_version(request, found.version + 1)
            is_kept = request.op == "erase" and not any(
                first <= found.version <= last for first, last in request.versions
            )
            if is_kept:
                yield f"the present version, {found.version}, is not erased and stays readable"
            before = {} if is_kept else found.data
    if request.op == "erase":
        yield "these versions will be erased permanently; read earlier ones with stele document history"
        yield from effect_lines(ledger, request.table_id, request.key or "", tuple(request.versions))
    yield f"changes of {what}{'' if is_proved else ' (as the server shows it, without proof)'}:"
    for name in dict.fromkeys((*before, *after)):
        old, new = (_encode(each[name]).decode() if name in each else None for each in (before, after))
        if old != new:
            yield from (
                f"{sign} {name}: {text}" for sign, text in (("-", old), ("+", new)) if text is not None
            )
