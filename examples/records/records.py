"""A patient archive: records with files, who changed and read them, and the erasure of one patient.

Keys, principals and the reasons of erasures are permanent. So a key is a pseudonym, and names are contents.
"""

import json
from collections.abc import Iterable, Iterator
from datetime import date, datetime
from pathlib import Path
from typing import NamedTuple

from stele.client import Attachment, BlockingLedger, SubjectErasure


class Access(NamedTuple):
    """A change or a read of a record."""

    at: datetime
    principal: str
    what: str


def admit(ledger: BlockingLedger, patient: str, name: str, born: date) -> None:
    """Register a patient under a new pseudonym. Raises VersionMismatch if it is taken."""
    record = {"patient": patient, "name": name, "born": born}
    ledger.with_context({"reason": "admission"}).put("patients", patient, record, if_absent=True)


def rename(ledger: BlockingLedger, patient: str, name: str, *, reason: str) -> None:
    ledger.with_context({"reason": reason}).update("patients", patient, set={"name": name})


def add_finding(ledger: BlockingLedger, finding: str, patient: str, summary: str, file: Path) -> Attachment:
    """Store a finding and its file, both or neither. Repeat it to resume an interrupted upload."""
    record = {"patient": patient, "summary": summary}
    return ledger.attach("findings", finding, file, data=record, if_absent=True)


def withdraw_finding(ledger: BlockingLedger, finding: str, *, reason: str) -> None:
    """Take a finding out of use. Its history and its file stay."""
    ledger.with_context({"reason": reason}).delete("findings", finding)


def changes(ledger: BlockingLedger, table: str, key: str) -> list[Access]:
    """Who changed a record and why, oldest first. With a trust policy, both are proved."""
    return [
        Access(each.at, each.principal or "unproved", (each.context or {}).get("reason", each.op))
        for each in reversed([*ledger.history(table, key)])
    ]


def reads(log_files: Iterable[Path], ledger: str, table: str, key: str) -> list[Access]:
    """Who read a record, or may have by a scan, oldest first. It needs the logs of all nodes."""
    return sorted(access for file in log_files for access in _reads_in(file, ledger, table, key))


def _reads_in(file: Path, ledger: str, table: str, key: str) -> Iterator[Access]:
    with file.open(encoding="utf-8") as lines:
        for read in map(json.loads, lines):
            is_of_table = (read["ledger"], read["table"]) in ((ledger, table), ("*", "*"))
            if is_of_table and (key in read["keys"] or read.get("scan")):
                yield Access(datetime.fromisoformat(read["time"]), read["principal"], read["operation"])


def erase_patient(ledger: BlockingLedger, patient: str, *, ticket: str, list_file: Path) -> SubjectErasure:
    """Erase every record that ever named the patient, and save the proved list for a later restore."""
    plan = ledger.plan_erasure(where="patient = ?", parameters=[patient], reason=f"ticket {ticket}")
    result = ledger.erase_subject(plan)
    list_file.write_bytes(result.proof)
    return result
