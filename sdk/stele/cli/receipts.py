"""stele receipt …"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any, cast

from cryptography.x509 import Certificate
from cyclopts import App
from msgspec import UNSET

from stele.cli.connection import CONNECTION, NOW, Connection, File, Flag, InputArgument, Moment
from stele.cli.exits import InputError, UsageError, complain
from stele.cli.key_hints import hinting_at_key, key_hint
from stele.cli.queries import (
    QueryTimeout,
    check_cosigned,
    cosigned_words,
    showing_warnings,
    statement_text,
    value_of,
)
from stele.client.queries.receipts import QueryReceiptReport, verify_query_receipt
from stele.files import destination, write_whole
from stele.format.names import table_name
from stele.load.sources import read_whole
from stele.verify import shape
from stele.verify.answer import is_cosigned, verify_answer
from stele.verify.approvals import RequiredSigners
from stele.verify.attachment import files_in
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.corrections import named_corrections
from stele.verify.disclosure import hold_warnings
from stele.verify.entry import Fact
from stele.verify.errors import (
    InvalidSignature,
    InvalidTimestamp,
    Malformed,
    Mismatch,
    UnknownForm,
    Unsigned,
    VerificationError,
)
from stele.verify.limits import CLOCKS_DIFFER_MAX, RECEIPT_SIZE_BYTES_MAX
from stele.verify.note import open_note
from stele.verify.policy import TrustPolicy
from stele.verify.proof_shape import Seal
from stele.verify.receipt import Receipt, ReceiptReport, parse_receipt, verify_receipt
from stele.verify.statement_proof import parts_of

receipt_app = App(name="receipt", help="Receipts: proofs in one file that anybody can check offline.")

_OF_EARLIER_VERSION = "the timestamp is from an earlier version of Stele, and covers no signature"


@receipt_app.command(name="get")
def get_receipt(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    version: int | None = None,
    as_of_seq: int | None = None,
    as_of: str | None = None,
    history: Flag = False,
    without_data: Flag = False,
    file: File = None,
    connection: Connection = CONNECTION,
) -> None:
    """Get and check a receipt of the current document, or of its absence.

    Parameters
    ----------
    version
        A receipt of this version instead.
    as_of_seq
        A receipt as of this block instead.
    as_of
        A receipt as of this time (RFC 3339) instead.
    history
        A receipt of the complete history instead.
    without_data
        Leave out the content, which the role auditor may not read. For the current document only.
    """
    with connection.open(first_use=True) as client, hinting_at_key(client, ledger, table, key):
        connection.trusted_key(client, ledger)
        text = client.ledger(ledger).receipt(
            table,
            key,
            version=version,
            as_of_seq=as_of_seq,
            as_of=as_of,
            history=history,
            data=not without_data,
        )
        if json.loads(text)["kind"] == "absence" and (hint := key_hint(client, ledger, table, key)):
            complain(f"warning: the receipt proves that there is no document {key!r}; {hint}")
    with destination(file) as out:
        out.write(text)


@receipt_app.command(name="block")
def get_block_receipt(
    ledger: str, seq: int, /, *, file: File = None, connection: Connection = CONNECTION
) -> None:
    """Get and check a receipt of a block with all its revisions."""
    with connection.open(first_use=True) as client:
        connection.trusted_key(client, ledger)
        text = client.ledger(ledger).block_receipt(seq)
    with destination(file) as out:
        out.write(text)


@receipt_app.command(name="query")
def get_query_receipt(
    ledger: str,
    statement: InputArgument,
    /,
    *parameters: str,
    cosigned: Flag = False,
    query_timeout_s: QueryTimeout = None,
    moment: Moment = NOW,
    file: File = None,
    connection: Connection = CONNECTION,
) -> None:
    """Get and check a receipt of a query's complete answer, such as a closing balance.

    Without --cosigned, the query needs a provable index, and the receipt discloses more than the answer:
    give it only to readers of the whole table.

    Parameters
    ----------
    statement
        The text itself, @FILE, or - for standard input.
    parameters
        Values for the question marks, in order. Valid JSON is taken as such, anything else as text.
    cosigned
        Have the replicas of --policy each run the query and sign the answer. The receipt discloses only its
        rows, and may be about the past.
    """
    if cosigned:
        check_cosigned(connection)
    elif moment.as_of is not None or moment.as_of_seq is not None:
        raise UsageError("--as-of and --as-of-seq need --cosigned: an index proves only the present")
    query = statement_text(statement)
    with connection.open(first_use=True) as client, showing_warnings():
        connection.trusted_key(client, ledger)
        text = client.ledger(ledger).query_receipt(
            query,
            *map(value_of, parameters),
            cosigned=cosigned,
            as_of_seq=moment.as_of_seq,
            as_of=moment.as_of,
            timeout_s=query_timeout_s,
        )
    with destination(file) as out:
        out.write(text)
    if cosigned:
        return
    complain(
        "warning: the receipt also discloses the table's total, subtotals, neighbouring keys and amounts, "
        "and all fields of the documents read. Give it only to readers of the whole table"
    )


@receipt_app.command(name="timestamp")
def timestamp_receipt(
    ledger: str,
    path: str,
    /,
    *,
    timestamp_ca_file: Path | None = None,
    accept_text_timestamp: Flag = False,
    connection: Connection = CONNECTION,
) -> None:
    """Add the timestamp of an outside authority to a receipt.

    It proves that the receipt existed at that time, even if the cluster's keys are compromised later. The
    cluster requests timestamps at intervals (timestamp_url). Exit code 3: none covers the receipt yet.

    Parameters
    ----------
    path
        The receipt's file, which is replaced. A timestamp that it has already is kept.
    timestamp_ca_file
        PEM file of the authorities whose timestamps are accepted. Without it, the signature is not checked.
    accept_text_timestamp
        Take the first timestamp, even if it does not cover the signatures that the policy demands.
    """
    authorities = read_authorities(timestamp_ca_file)
    text = read_whole(path, RECEIPT_SIZE_BYTES_MAX)
    with connection.open(first_use=True) as client:
        connection.trusted_key(client, ledger)
        stamped = client.ledger(ledger).timestamped(text, authorities, accept_text=accept_text_timestamp)
    if stamped == text:
        complain(f"{path} already has a timestamp, and is unchanged")
    else:
        write_whole(Path(path), stamped)
    timestamp = parse_receipt(stamped).timestamp
    if timestamp is not UNSET and timestamp.note is UNSET:
        complain(f"warning: {_OF_EARLIER_VERSION}, so stele verify --before needs --accept-text-timestamp")


def read_authorities(path: Path | None) -> list[Certificate]:
    """Read the certificates of a --timestamp-ca-file. Raises InputError."""
    if path is None:
        return []
    # Importing the library of timestamps slows the start of the other commands.
    from stele.verify.timestamp import AUTHORITIES_SIZE_BYTES_MAX, parse_authorities

    try:
        return parse_authorities(read_whole(str(path), AUTHORITIES_SIZE_BYTES_MAX))
    except InvalidTimestamp as error:
        raise InputError(f"{path}: {error}") from error


def verify_receipt_file(
    path: str,
    policy: TrustPolicy,
    authorities: Sequence[Certificate] = (),
    before: datetime | None = None,
    signers: Sequence[str] = (),
    required: int | None = None,
    *,
    accept_text: bool = False,
    attachment: Path | None = None,
) -> dict[str, Any]:
    """Verify a receipt in a file under a policy, and return what it proves.

    `before`: the receipt must have existed by then, and unless `accept_text`, the signatures that the policy
    demands. `signers` (verifier keys): each revision must have the signatures of `required` of them, by
    default all. `attachment`: a file that it must prove. Raises InputError and VerificationError.
    """
    text = read_whole(path, RECEIPT_SIZE_BYTES_MAX)
    if is_cosigned(text):
        if signers or authorities or attachment is not None:
            raise InputError(f"{path} is a cosigned answer: it has no timestamp, file or author's signature")
        return _cosigned_item(text, policy)
    try:
        receipt = parse_receipt(text)
    except Malformed as error:
        if isinstance(error, UnknownForm):
            with suppress(Malformed):  # Raises another error for a newer block, and for an altered one.
                verify_receipt(text, policy)
        raise InputError(f"{path} is not a receipt: {error}") from error
    demanded = []
    if signers:
        if receipt.kind == "statement":
            tables = {each.table for each in parts_of(receipt.proof)}
        elif isinstance(receipt.table, str):
            tables = {receipt.table}
        else:
            raise InputError(f"{path} is the receipt of a block: --signer is for document receipts")
        needed = len(signers) if required is None else required
        try:
            demanded = [RequiredSigners(each, tuple(signers), needed) for each in tables]
        except InvalidSignature as error:
            raise InputError(f"--signer: {error}") from error
    if receipt.kind == "statement":
        answer = verify_query_receipt(text, policy, authorities, demanded, typed=False)
        report = cast(ReceiptReport, answer.proofs)
        claim = _answer_members(answer)
    else:
        report, claim = verify_receipt(text, policy, authorities, demanded), {}
    has_rows = any(each.rows for each in report.ranges)
    if signers and not has_rows and (report.proven is None or report.proven.revision is None):
        raise Unsigned("--signer: the receipt shows no revision, so nothing in it is signed")
    if before is not None and (report.existed_at is None or report.existed_at >= before):
        found = "no timestamp" if report.existed_at is None else report.existed_at.isoformat()
        raise InvalidTimestamp(
            "when the receipt existed", expected=f"before {before.isoformat()}", found=found
        )
    if before is not None and report.signed_at is None:
        _refuse_text_timestamp(report, policy, is_accepted=accept_text)
    _point_out_later_time(report)
    for warning in hold_warnings(text):
        complain(f"warning: {warning}")
    return _item(report, policy, claim) | _file_members(report, attachment)


def _cosigned_item(text: bytes, policy: TrustPolicy) -> dict[str, Any]:
    from stele.client.queries.cosigned import cosigned_rows

    answer = verify_answer(text, policy)
    with showing_warnings():
        receipt, rows = answer.receipt, cosigned_rows(answer, typed=False)
    is_later = receipt.as_of is not None and receipt.as_of > receipt.sealed_at
    optional: dict[str, object] = {"types": receipt.types, "strict": receipt.strict, "as_of": receipt.as_of}
    optional |= {"proved_until": is_later and receipt.sealed_at, "parameter_types": receipt.parameter_types}
    optional |= {"time_zone": receipt.time_zone}
    optional |= {"columns": receipt.column_types and receipt.columns}  # Such rows are arrays.
    return {
        "result": "verified",
        "kind": receipt.kind,
        "proof": cosigned_words(rows),
        "ledger": receipt.ledger,
        "ledger_id": receipt.ledger_id,
        "dialect": receipt.dialect,
        "statement": receipt.statement,
        "parameters": receipt.parameters,
        **{name: value for name, value in optional.items() if value},
        "rows": [*rows],
        **({"warnings": [*rows.warnings]} if rows.warnings else {}),
        "erased": receipt.erased,
        "seq": receipt.read_seq,
        "at": receipt.at,
        "sealed_at": receipt.sealed_at,
        "checkpoint_size": answer.checkpoint.size,
        "signed_by": ", ".join(answer.signers),
    }


def _answer_members(answer: QueryReceiptReport) -> dict[str, Any]:
    types = answer.proofs.receipt.types
    return {
        "statement": answer.statement,
        "parameters": answer.parameters,
        **({"types": types} if types else {}),
        "rows": [*answer.rows],
        **({"warnings": [*answer.rows.warnings]} if answer.rows.warnings else {}),
        "complete": True,
        "erased": answer.rows.erased,
        "seq": answer.rows.read_seq,
        "sealed_at": answer.sealed_at,
    }


def _file_members(report: ReceiptReport, path: Path | None) -> dict[str, Any]:
    """What a receipt proves of a file. Raises Mismatch if the one at `path` is another, and InputError."""
    files = [] if report.block is None else files_in(report.block)
    if path is not None:
        if not files:
            raise InputError("this is not an attachment receipt: get one with `stele attachment receipt`")
        try:
            with path.open("rb") as file:
                found = hashlib.file_digest(file, "sha256").hexdigest()
        except OSError as error:
            raise InputError(f"cannot read {path}: {error.strerror or error}") from error
        expected, files = files[0].manifest.sha256, [each for each in files if each.manifest.sha256 == found]
        if not files:
            raise Mismatch(f"SHA-256 of {path}", expected=expected, found=found)
    if len(files) != 1 and path is None:
        return {}
    manifest = files[0].manifest
    return {
        "table": table_name(manifest.table),
        "table_id": manifest.table,
        "key": manifest.key,
        "version": files[0].version,
        "name": manifest.name,
        "media_type": manifest.media_type,
        "size_bytes": manifest.size_bytes,
        "sha256": manifest.sha256,
        "attachment": "not checked: name the file with --attachment"
        if path is None
        else f"{path} is this file",
    }


def _refuse_text_timestamp(report: ReceiptReport, policy: TrustPolicy, *, is_accepted: bool) -> None:
    """Raise InvalidTimestamp for a timestamp without the policy's signatures; if accepted, only warn."""
    timestamp, why = report.receipt.timestamp, _OF_EARLIER_VERSION
    if timestamp is not UNSET and timestamp.note is not UNSET:
        try:
            parse_checkpoint(timestamp.note, policy.for_origin(report.receipt.ledger))
        except VerificationError as error:
            why = f"the signatures that the timestamp covers do not meet the policy ({error})"
    why += ": it proves that the checkpoint's text existed, but stolen keys may have signed that text later"
    if not is_accepted:
        raise InvalidTimestamp(
            f"{why}. Compare the checkpoint with one that an auditor or a witness kept at the time, and give "
            "--accept-text-timestamp to accept it"
        )
    complain(f"warning: {why}")


def _point_out_later_time(report: ReceiptReport) -> None:
    """Warn of a block that is dated after the timestamp that covers it."""
    fact = None if report.proven is None else report.proven.revision
    at = None if fact is None else fact.at
    if report.block is not None:
        at = report.block.header.at
    if report.ranges:
        at = report.ranges[0].index.at
    if at is None or report.existed_at is None:
        return
    if datetime.fromisoformat(at) - report.existed_at > CLOCKS_DIFFER_MAX:
        complain(
            f"warning: the block is dated {at}, after its timestamp: the clock of the cluster or of the "
            "authority was wrong"
        )


def _item(report: ReceiptReport, policy: TrustPolicy, claim: dict[str, Any]) -> dict[str, Any]:
    receipt, checkpoint = report.receipt, report.checkpoint
    signers = open_note(report.note, policy.for_origin(receipt.ledger).keys).verified_names
    item: dict[str, Any] = {
        "result": "verified",
        "kind": receipt.kind,
        "ledger": receipt.ledger,
        "ledger_id": receipt.ledger_id,
        **claim,
    }
    if report.block is not None:
        header = report.block.header
        item |= {"seq": header.seq, "at": header.at, "tx": header.tx, "revisions": header.revision_count}
    if report.proven is not None:
        item |= {"table": receipt.table, "key": receipt.key}
        if report.proven.write_once_seq is not None:
            item["write_once"] = f"since block {report.proven.write_once_seq}"
        for name in ("as_of_seq", "as_of"):
            if (value := getattr(receipt, name)) is not None and isinstance(value, int | str):
                item[name] = value
        if isinstance(receipt.as_of, str) and (correction := _correction_by(receipt, receipt.as_of)):
            item["relies_on_correction"] = correction
        if report.proved_until is not None:
            item["proved_until"] = report.proved_until
        if receipt.kind == "history":
            facts = [fact for fact in (report.proven.revision, *report.proven.older) if fact is not None]
            item["revisions"] = [_fact(fact) for fact in facts]
        else:
            item |= _shown(report.proven.revision, report.proven.table_state)
    item |= {"checkpoint_size": checkpoint.size, "signed_by": ", ".join(signers)}
    if report.existed_at is not None:
        item["existed_at"] = report.existed_at.isoformat()
        item["signed_at"] = "not proved" if report.signed_at is None else report.signed_at.isoformat()
    elif receipt.timestamp is not UNSET:
        item["existed_at"] = "not checked: name the authority with --timestamp-ca-file"
    return item


def _correction_by(receipt: Receipt, moment: str) -> str | None:
    """The last correction of the time up to `moment`. A receipt from before it may show another revision."""
    header = shape.convert(receipt.proof.get("seal"), Seal, "seal").header
    found = [(seq, at) for seq, at in named_corrections(header, "seal") if at <= moment]
    return f"block {found[-1][0]} set the time back to {found[-1][1]}" if found else None


def _shown(fact: Fact | None, table_state: str) -> dict[str, Any]:
    if fact is not None:
        return _fact(fact)
    why = {"active": "there is no such document", "dropped": "the table was dropped"}
    return {"found": why.get(table_state, "there is no such table")}


def _fact(fact: Fact) -> dict[str, Any]:
    members: dict[str, Any] = {"version": fact.version, "op": fact.op, "seq": fact.seq}
    members |= {name: value for name, value in (("at", fact.at), ("tx", fact.tx)) if value is not None}
    if fact.signers:
        members["signers"] = list(fact.signers)
    if fact.op == "put":
        erased = "(erased or withheld)" if fact.erased_by is None else f"(erased by block {fact.erased_by})"
        members["data"] = fact.data if fact.opened else erased
    return members
