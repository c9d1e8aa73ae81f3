"""What a verified receipt proves, as an item to print."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

from msgspec import UNSET

from stele.cli.process.exits import InputError
from stele.format.names import table_name
from stele.rules.sql import label_texts
from stele.verify import shape
from stele.verify.attachment import files_in
from stele.verify.corrections import named_corrections
from stele.verify.entry import Fact
from stele.verify.errors import (
    Mismatch,
)
from stele.verify.former_keys import former_keys_item
from stele.verify.note import open_note
from stele.verify.policy import TrustPolicy
from stele.verify.proof_shape import Seal
from stele.verify.receipt import Receipt, ReceiptReport


def receipt_item(report: ReceiptReport, policy: TrustPolicy, claim: dict[str, Any]) -> dict[str, Any]:
    """The fields to print for a verified receipt. `claim` adds those of a query's receipt."""
    receipt, checkpoint = report.receipt, report.checkpoint
    signers = open_note(report.note, (report.policy or policy).for_origin(receipt.ledger).keys).verified_names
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
    entries = [each.index.entry for each in report.ranges] + [report.proven.entry if report.proven else None]
    if labels := [
        text for each in dict.fromkeys(entries) if each for text in label_texts(each.name, each.sql)
    ]:
        item["labels"] = labels
    item |= {"checkpoint_size": checkpoint.size, "signed_by": ", ".join(signers)}
    item |= former_keys_item(report.keys_replaced_at)
    if report.existed_at is not None:
        item["existed_at"] = report.existed_at.isoformat()
        item["signed_at"] = "not proved" if report.signed_at is None else report.signed_at.isoformat()
    elif receipt.timestamp is not UNSET:
        item["existed_at"] = "not checked: name the authority with --timestamp-ca-file"
    return item


def _correction_by(receipt: Receipt, moment: str) -> str | None:
    """Describe the last correction of the ledger's time up to `moment`, if any.

    A receipt made before that correction may show another revision for the same moment.
    """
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


def file_members(report: ReceiptReport, path: Path | None) -> dict[str, Any]:
    """The fields to print for a receipt's attachment. Raises InputError, and Mismatch if `path` differs."""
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
            raise Mismatch(
                f"the receipt is valid, but proves another file; SHA-256 of {path}",
                expected=expected,
                found=found,
            )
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
