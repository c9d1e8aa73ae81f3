"""A model of attachments of one chunk: a file lives as long as the revision that it was committed with."""

from __future__ import annotations

import json
from dataclasses import dataclass
from hashlib import sha256
from typing import Any

from chaos.model.exchange import Answer, Request, Wrong
from chaos.model.ledgers import Case, Ledger, Revision, Table
from chaos.model.queries import ModelWithQueries

CONTENTS = {"a.txt": "one", "b.txt": "two"}
"""By the name of a file. Each has three bytes."""


@dataclass
class _Upload:
    table: Table
    key: str
    name: str
    begun_after_seq: int
    content: bytes | None = None
    owner: Revision | None = None
    is_aborted: bool = False

    @property
    def may_have_ended(self) -> bool:
        """An erasure ends unfinished uploads and erases files, but only in the background."""
        revisions = self.table.documents.get(self.key, []) if self.owner is None else [self.owner]
        return any((each.erased or 0) > self.begun_after_seq for each in revisions)


def announcement(name: str) -> str:
    """The body that begins an upload."""
    return json.dumps({"name": name, "size_bytes": 3, "sha256": sha256(CONTENTS[name].encode()).hexdigest()})


class ModelWithFiles(ModelWithQueries):
    """The model, extended with attachments."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._uploads: dict[str, _Upload] = {}

    def check(self, request: Request, answer: Answer) -> None:
        """Checks a response. Raises Wrong when it is not allowed."""
        case = Case(request, answer)
        if case.names[1:2] != ("tables",) or case.names[5:6] not in (("uploads",), ("attachments",)):
            super().check(request, answer)
            return
        name, _, table_name, _, key, *place = case.names
        ledger = self._ledger(case, name)
        table = self._any_table(case, ledger, table_name)
        if ledger is None or table is None:
            case.refused()
            return
        match request.method, *place:
            case "POST", "uploads":
                self._begin_upload(case, ledger, table, key)
            case "PUT", "uploads", upload_id, _:
                self._put_chunk(case, self._open(case, table, key, upload_id))
            case "POST", "attachments":
                self._attach(case, ledger, table, key)
            case _:
                self._download(case, table, key, place[1])

    def _check_takes_files(self, case: Case, table: Table) -> None:
        if table.dropped is not None:
            case.refuse("table-dropped")
        case.problems |= table.rules.forbid("put")

    def _begin_upload(self, case: Case, ledger: Ledger, table: Table, key: str) -> None:
        self._check_takes_files(case, table)
        if case.answer.problem == "write-once":  # A resumed upload is refused only at its commit.
            case.problems |= table.declared.forbids({}, is_first=key not in table.documents)
        if case.refused():
            return
        wanted = _Upload(table, key, case.body()["name"], ledger.last)
        upload = self._uploads.setdefault(case.answer.json["id"], wanted)
        if upload.table is not table or (upload.key, upload.name, upload.owner) != (key, wanted.name, None):
            raise Wrong("only the same unfinished upload is resumed")
        case.expect(missing=[0] if upload.content is None else [])

    def _open(self, case: Case, table: Table, key: str, upload_id: str) -> _Upload | None:
        upload = self._uploads.get(upload_id)
        if upload is None or upload.table is not table or upload.key != key or upload.is_aborted:
            case.refuse("upload-unknown")
            return None
        if upload.may_have_ended and case.answer.problem in ("upload-unknown", "erased"):
            case.refuse(case.answer.problem)
        return upload

    def _put_chunk(self, case: Case, upload: _Upload | None) -> None:
        if upload is not None and upload.content not in (None, case.request.body):
            case.refuse("upload-mismatch")
        if not case.refused() and upload is not None:
            upload.content = case.request.body

    def _attach(self, case: Case, ledger: Ledger, table: Table, key: str) -> None:
        body = case.body()
        upload = self._open(case, table, key, body["uploads"][0])
        self._check_takes_files(case, table)
        now = table.shown(key, ledger.last)
        data = body.get("data", None if now is None or now.erased is not None else now.data)
        if data is None:
            case.refuse("not-found" if now is None else "gone" if now.data is None else "erased")
        else:
            case.problems |= table.forbids({key: data})
        if upload is not None and upload.owner is not None:
            case.refuse("upload-committed")
        elif upload is not None and upload.content != CONTENTS[upload.name].encode():
            case.refuse("upload-incomplete" if upload.content is None else "upload-mismatch")
        if case.refused() or upload is None:
            if upload is not None and case.answer.problem == "upload-mismatch":
                upload.is_aborted = True
            return
        found = case.answer.json
        ledger.block(found["seq"], found["tx"], found["at"])
        case.expect(version=ledger.write(table, key, data, found["seq"]))
        upload.owner = table.documents[key][-1]

    def _download(self, case: Case, table: Table, key: str, upload_id: str) -> None:
        upload = self._uploads.get(upload_id)
        if upload is None or upload.table is not table or upload.key != key or upload.owner is None:
            case.refuse("not-found")
        elif upload.owner.erased is not None:
            case.refuse("erased")
        if not case.refused() and upload is not None and case.answer.body != upload.content:
            raise Wrong(f"the file has the content {upload.content!r}")
