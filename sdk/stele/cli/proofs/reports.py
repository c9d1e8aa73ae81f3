"""`stele report`: create and verify signed audit reports about a ledger."""

from __future__ import annotations

import hashlib
import shlex
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
from cryptography.x509 import Certificate
from cyclopts import App

from stele.cli.cluster.alarms import member_alarms
from stele.cli.offline.inputs import read_authorities
from stele.cli.options.connection import CONNECTION, SESSION, Connection, Session
from stele.cli.options.signing_keys import signing_key
from stele.cli.options.time_options import span_of
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.proofs.verification import except_withheld, warn_of_early_erasures, warn_of_unkept_contexts
from stele.cli.terminal.progress import progress_bar
from stele.client import (
    BlockingClient,
    Forbidden,
    NotFound,
    Unauthenticated,
    VerificationFailed,
)
from stele.client.journal.blocks import may_read
from stele.client.times import time_text
from stele.client.trust.policy import parse_key
from stele.common.drafts import one_writer
from stele.common.files import write_together
from stele.common.outputs import Kind, check_output
from stele.common.text import restored
from stele.format.note import sign_note
from stele.format.wording import plural
from stele.journal.verifying import present_checkpoint
from stele.load.sources import read_exact
from stele.report.findings import JournalReport, Period, Report, examine, now
from stele.report.page import page
from stele.report.timestamps import Coverage
from stele.verify.corrections import Corrections
from stele.verify.errors import Incomplete, Mismatch, checking
from stele.verify.note import VerifierKey, open_note
from stele.verify.origin import Origin
from stele.verify.withheld import LateErasure, WithheldPlaces

report_app = App(name="report", help="Reports for auditors: what was verified, and events in a period.")

REPORT_SIZE_BYTES_MAX = 64 << 20
_KINDS: dict[str, Kind] = {".json": "a report", ".html": "a report's page", ".note": "a report's signature"}
_SIGNED = "stele.report/v1"
_KEYS_DENIED = JournalReport(
    ledger="$system", fault="the server denies this ledger, which every cluster has and everybody may read"
)


@report_app.command(name="create")
def create_report(
    ledger: str,
    /,
    *,
    begin: str,
    end: str | None = None,
    file: Path | None = None,
    signing_key_file: Path | None = None,
    signer: str | None = None,
    timestamp_ca_file: Path | None = None,
    connection: Connection = CONNECTION,
) -> int:
    """Verify a whole ledger, and write a report about a period.

    Its formats are printable HTML and JSON. Ends with exit code 6 if verification fails; the report has the
    details.

    Parameters
    ----------
    begin
        First day (2026-01-01) or time of the period.
    end
        End of the period, exclusive; by default now.
    file
        Name of the files without .html and .json; by default the ledger's.
    signing_key_file
        PEM file of an Ed25519 key that signs the report, created if it does not exist, or the pkcs11: URI of
        a key in hardware. The signature is written beside the report, with the suffix .note.
    signer
        Name of that key; by default auditor.
    timestamp_ca_file
        PEM file of the authorities whose timestamps are accepted; any other one fails the verification.
        Without it, their signatures are not checked.
    """
    if signer is not None and signing_key_file is None:
        raise UsageError("--signer needs --signing-key-file: without a key, the report is not signed")
    stem = Path(ledger) if file is None else file
    for suffix, kind in _KINDS.items():
        check_output(stem.with_name(stem.name + suffix), kind)
    authorities = read_authorities(timestamp_ca_file)
    made_at = now()
    end_at = made_at if end is None else time_text(span_of("--end", end).first)
    period = Period(time_text(span_of("--begin", begin).first), end_at)
    with connection.open(first_use=True) as client:
        _check_period(client, ledger, period, made_at)
        report = _examined(client, ledger, period, made_at, connection, authorities)
    key = None if signing_key_file is None else signing_key(signer or "auditor", signing_key_file)
    check = (
        "" if key is None else f"stele report verify {shlex.quote(stem.name)}.json --key {key.verifier_key()}"
    )
    html = restored(page(report, check)).encode()  # As `report verify` reads it.
    report.page_sha256 = hashlib.sha256(html).hexdigest()
    text = msgspec.json.format(msgspec.json.encode(report), indent=1) + b"\n"
    files = {".json": text, ".html": html}
    if key is not None:
        files[".note"] = sign_note(f"{_SIGNED}\n{hashlib.sha256(text).hexdigest()}\n", key).encode()
        complain(f"signed with {key.verifier_key()}")
    with one_writer(stem):
        # A former .note is deleted, because it signs the replaced report.
        write_together({stem.with_name(stem.name + suffix): files.get(suffix) for suffix in _KINDS})
    complain(f"wrote {', '.join(stem.name + suffix for suffix in files)}")
    if report.importing:
        complain("the ledger's import is unfinished, so its rules do not protect it: see the report")
    if report.has_predecessor:
        complain("an earlier ledger with this name was deleted: the report is only about the present one")
    if report.copy_id and not report.recoveries.count:
        complain("the ledger is a copy: the report lacks access, keys and recoveries of its former cluster")
    if report.recoveries.count:
        complain("the cluster was recovered: acknowledged writes may be missing; see the report for details")
    if report.access is None and report.made_by != "anonymous":
        complain("the server does not show the ledger $access: the report lacks changes of tokens and roles")
    if report.unknown_replicas:
        complain("the server shows an old journal of keys, and may hide a recovery: see the report")
    if erased := sum(report.journal.erased_documents.values()):
        complain(f"contents of {plural(erased, 'document')} were erased: see the report")
    if report.uncleared:
        complain(
            f"erased contents may still be in the files of {', '.join(report.uncleared)}: see the report"
        )
    if report.unlisted:
        complain(f"{report.unlisted} erasures or changes are not listed: make reports of shorter periods")
    if report.unlisted_expiries:
        complain(f"of these, {report.unlisted_expiries} are expiries")
    warn_of_early_erasures(report.journal.early_erasures)
    warn_of_unkept_contexts(report.journal.unkept_contexts)
    if report.is_verified:
        if report.journal.withheld:
            complain(f"{except_withheld('verified', report.journal.withheld)}: see the report")
        return Exit.OK
    complain(f"VERIFICATION FAILED: the cluster's records of {ledger!r} do not hold: see the report")
    return Exit.VERIFICATION_FAILED


@report_app.command(name="verify")
def verify_report(path: str, /, *, key: str, session: Session = SESSION) -> None:
    """Check the signature of a report, and print a summary.

    It covers the JSON file, and the HTML file if that is beside it.

    Parameters
    ----------
    path
        The report's JSON file, with its .note beside it.
    key
        The signer's verifier key, as the signer publishes it. It is also at the end of the HTML file.
    """
    text = _read(path)
    note = read_exact(str(Path(path).with_suffix(".note")), REPORT_SIZE_BYTES_MAX)
    with checking(f"the signature of the report {path}"):
        opened = open_note(note, [parse_key(key)])
    found = f"{_SIGNED}\n{hashlib.sha256(text).hexdigest()}\n"
    if opened.text != found:
        raise Mismatch(
            "the report's text, which programs that indent JSON change too", expected=opened.text, found=found
        )
    try:
        report = msgspec.json.decode(text, type=Report)
    except msgspec.DecodeError as error:
        raise InputError(f"{path} is not a report: {error}") from error
    verified = except_withheld("verified", report.journal.withheld)
    erased = sum(report.journal.erased_documents.values())
    session.printer().item(
        {
            "result": "signed",
            "signed_by": ", ".join(opened.verified_names),
            "ledger": report.journal.ledger,
            "period": f"{report.period.begin} to {report.period.end}",
            "verdict": verified if report.is_verified else "NOT VERIFIED",
            "recoveries": report.recoveries.count,
            **({"erased_documents": erased} if erased else {}),
            **({"importing": True} if report.importing else {}),
            **({"copy_id": report.copy_id} if report.copy_id else {}),
            "html": _check_page(Path(path).with_suffix(".html"), report.page_sha256),
        }
    )


def _check_page(path: Path, sha256: str) -> str:
    """Check a report's HTML file against its signed hash, and return a status text. Raises Mismatch."""
    if not sha256:
        return "not signed: an earlier version made the report"
    if not path.exists():
        return "not checked: it is not beside the report"
    found = hashlib.sha256(_read(str(path))).hexdigest()
    if found != sha256:
        raise Mismatch(f"{path}, which is not the file of the signed report", expected=sha256, found=found)
    return "signed"


def _read(path: str) -> bytes:
    return read_exact(path, REPORT_SIZE_BYTES_MAX).encode("utf-8", "surrogateescape")


def _check_period(client: BlockingClient, ledger: str, period: Period, made_at: str) -> None:
    """Raise UsageError for a period that ends before it begins, has not begun, or is not over."""
    if period.begin < min(period.end, made_at):
        if period.end > made_at:
            raise UsageError(f"--end {period.end} is in the future: omit it for a report until now")
        return
    journal = client.ledger(ledger)
    last_seq = journal.info().size - 1
    first, last = (journal.block(seq, verify=False)["header"]["at"] for seq in (0, last_seq))
    why = "is in the future" if period.begin >= made_at else f"is not before --end {period.end}"
    raise UsageError(f"--begin {period.begin} {why}; {ledger} has blocks from {first} to {last}")


def _examined(
    client: BlockingClient,
    ledger: str,
    period: Period,
    made_at: str,
    connection: Connection,
    authorities: Sequence[Certificate],
) -> Report:
    connection.trusted_key(client, ledger)

    def coverage(log: VerifierKey) -> Coverage:
        return Coverage(log.name, authorities, client.ledger(ledger).timestamps, made_at)

    journal = _journal(client, ledger, period, made_at, coverage)
    status = client.cluster(consistency="strong")
    try:
        made_by = client.whoami().principal
    except (NotFound, Unauthenticated, Forbidden):
        made_by = "anybody"
    # After wrong clocks, any recovery may be later than the ledger's first block.
    begun_at = "" if journal.corrections or journal.ahead else journal.begun_at
    trust = "--policy FILE" if connection.policy else f"--verifier-key {journal.log_key or 'KEY'}"
    info = client.ledger(ledger).info() if journal.checked else None
    return Report(
        cluster=Origin.parse(parse_key(journal.log_key).name).cluster if journal.log_key else status.cluster,
        made_at=made_at,
        made_by=made_by,
        period=period,
        trust="policy" if connection.policy else "verifier key" if connection.verifier_key else "first use",
        journal=journal,
        importing=info is not None and info.importing,
        copy_id="" if info is None else info.copy_id or "",
        uncleared=_uncleared(client, journal),
        keys=_own_ledger_report(client, "$system", period, made_at, begun_at) or _KEYS_DENIED,
        access=_own_ledger_report(client, "$access", period, made_at),
        alarms=[*(each.detail for each in status.warnings), *member_alarms(connection, status)],
        repeat=[
            f"stele {command} --endpoints {connection.endpoints} {trust}"
            for command in (f"verify {shlex.quote(ledger)}", f"audit {shlex.quote(ledger)} --copy FOLDER")
        ],
    )


def _uncleared(client: BlockingClient, journal: JournalReport) -> list[str]:
    """Ids of nodes that may still store erased contents. Checks the last erasure, as nodes work in order."""
    kinds = journal.erasures, journal.later_erasures, journal.erased_parts
    last_seqs = [each.last_seq for each in kinds if each.last_seq is not None]
    if not last_seqs or journal.verdict != "verified":
        return []
    try:
        replicas = client.ledger(journal.ledger).erasure(max(last_seqs), verify=False).replicas
    except (NotFound, Forbidden):
        replicas = []
    if not replicas:
        return [each.id for each in client.cluster().members]
    return [each.id for each in replicas if not each.complete]


def _own_ledger_report(
    client: BlockingClient, ledger: str, period: Period, made_at: str, recoveries_since: str = ""
) -> JournalReport | None:
    """Report on a cluster's own ledger, such as $system; None if it is missing or forbidden."""
    try:
        return _journal(client, ledger, period, made_at, recoveries_since=recoveries_since)
    except (NotFound, Forbidden):
        return None


def _journal(
    client: BlockingClient,
    name: str,
    period: Period,
    made_at: str,
    coverage: Callable[[VerifierKey], Coverage] | None = None,
    *,
    recoveries_since: str = "",
) -> JournalReport:
    ledger = client.ledger(name)
    try:
        checkpoint = present_checkpoint(ledger)
        log = parse_key(ledger.verifier_key())
    except VerificationFailed as error:
        return JournalReport(ledger=name, fault=str(error))
    whoami = cache(client.whoami)
    with progress_bar(f"verifying {name}", "blocks", total=checkpoint.size) as bar:

        def lines() -> Any:
            for number, line in enumerate(ledger.export(0, checkpoint.size)):
                yield line
                bar.update(number, completed=number)

        def check_withheld(places: WithheldPlaces, size: int) -> list[LateErasure]:
            try:
                return ledger.check_withheld(places, size)
            except VerificationFailed as error:
                raise Incomplete(str(error)) from error

        def examined(corrections: Corrections) -> JournalReport:
            stamps = None if coverage is None else coverage(log)
            return examine(
                name,
                lines(),
                log,
                period,
                stamps,
                recoveries_since=recoveries_since,
                corrections=corrections,
                made_at=made_at,
                check_withheld=check_withheld,
                export=ledger.export,
                may_read=lambda table: may_read(whoami(), name, table),
            )

        found = examined(())
        if found.corrections:
            found = examined(found.corrections)
    found.size = checkpoint.size
    if found.verdict == "verified" and found.root != checkpoint.root.hex():
        found.verdict, found.fault = "NOT VERIFIED", "the journal is not the one whose checkpoint is signed"
    if found.verdict == "verified":
        found.signed_by = list(ledger.trusted_signers(checkpoint.note))
    return found
