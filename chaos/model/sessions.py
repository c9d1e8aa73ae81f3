"""A model of interactive transactions: a snapshot, the transaction's own writes, and commit or conflict."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from chaos.model.exchange import Answer, Request, Wrong
from chaos.model.ledgers import Case, Ledger, Model, Table, newest_change, same, same_page
from chaos.model.texts import is_key

_id = re.compile("[0-9a-f]{32}")


@dataclass
class Session:
    """A transaction, open or ended; `answer` is the response to its commit."""

    ledger: Ledger
    read_seq: int
    reads: list[tuple[Table, Callable[[str], bool]]] = field(default_factory=list)
    """The tables that were read, each with a predicate for the keys."""
    listed: set[str] = field(default_factory=set)
    """Tables whose documents were listed."""
    writes: dict[tuple[str, str], Any] = field(default_factory=dict)
    """New contents by table and key; None deletes."""
    tables: dict[str, Table] = field(default_factory=dict)
    """Tables that it has written to, or tried to."""
    answer: Answer | None = None

    def shown(self, table: Table) -> dict[str, tuple[Any, int | None]]:
        """The documents of a table by key; those that this transaction has written have no version."""
        live = {key: table.live(key, self.read_seq) for key in table.documents}
        found: dict[str, tuple[Any, int | None]] = {
            key: (each.data, each.version) for key, each in live.items() if each and each.erased is None
        }
        for (name, key), data in self.writes.items():
            if name == table.name:
                found.pop(key, None)
                if data is not None:
                    found[key] = data, None
        return found


class ModelInSteps(Model):
    """The model, extended with interactive transactions."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._sessions: dict[str, Session] = {}

    def check(self, request: Request, answer: Answer) -> None:
        """Checks a response. Raises Wrong when it is not allowed."""
        case = Case(request, answer)
        match (request.method, *case.names):
            case "POST", name, "sessions":
                self._begin(case, name)
            case method, name, "sessions", tx, *place if "" not in place:
                self._in_session(case, method, name, tx, place)
            case _:
                super().check(request, answer)
                if "transactions" in case.names and answer.status == 200 and "status" in answer.json:
                    self._told(case.names[0], answer.json)

    def _told(self, name: str, status: dict[str, Any]) -> None:
        """Checks that a transaction reported as unknown is never committed."""
        session = self._sessions.get(status["tx"])
        if session and session.answer is None and session.ledger.name == name:
            del self._sessions[status["tx"]]

    def _begin(self, case: Case, name: str) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        if case.refused() or ledger is None:
            return
        found = case.answer.json
        if case.answer.status != 201 or found["session"] in self._sessions:
            raise Wrong("a new transaction is 201 and has an id of its own")
        if newest_change(ledger, found["read_seq"]) != newest_change(ledger, ledger.last):
            raise Wrong(f"a transaction reads the newest state, not that of block {found['read_seq']}")
        self._sessions[found["session"]] = Session(ledger, found["read_seq"])

    def _in_session(self, case: Case, method: str, name: str, tx: str, place: list[str]) -> None:
        if method == "GET" and place[-1:] == ["documents"]:
            case.parameters("prefix", "after", "limit")
        else:
            case.parameters()
        ledger = self._ledger(case, name)
        if not _id.fullmatch(tx):
            case.refuse("invalid-name")
        session = self._sessions.get(tx)
        if method == "POST" and place == ["commit"]:
            self._commit(case, ledger, tx, session)
            return
        if session is None or session.answer is not None or session.ledger.name != name:
            case.refuse("session-unknown")
            session = None
        elif ledger is not session.ledger:
            case.refuse("ledger-replaced")
        if not place:
            if not case.refused():
                del self._sessions[tx]
            return
        _, table_name, _, *key = place
        seq = None if session is None else session.read_seq
        table = self._table(case, None if session is None else session.ledger, table_name, seq)
        if key:
            self._document(case, method, session, table, key[0])
        elif not case.refused() and session and table:
            self._list_in(case, session, table)

    def _document(
        self, case: Case, method: str, session: Session | None, table: Table | None, key: str
    ) -> None:
        """GET, PUT or DELETE of a document."""
        data = case.body() if method == "PUT" else None
        if not is_key(key):
            case.refuse("invalid-name")
        shown = session.shown(table) if session and table else {}
        if method != "PUT" and session and table and key not in shown:
            case.refuse("not-found")
        if session and table and not case.problems - {"not-found"}:
            place = table.name, key
            # A delete depends on the ledger even if the transaction has written the document itself.
            if method == "DELETE" or (method == "GET" and place not in session.writes):
                session.reads.append((table, key.__eq__))
        if table:
            # The refusal may come only with the commit.
            case.problems |= table.declared.unfit(data) & {case.answer.problem}
        if case.refused() or session is None or table is None:
            return
        if method == "GET":
            found, version = shown[key]
            types = {"types": {"amount": "decimal"}} if table.declared.has_fields else {}
            same_page([_document(key, found, version) | types], [case.answer.json], 1)
            return
        session.tables[table.name] = table
        session.writes.pop((table.name, key), None)
        live = table.live(key, session.read_seq)
        if data is not None or (live and live.erased is None):
            session.writes[table.name, key] = table.declared.stored(data)

    def _list_in(self, case: Case, session: Session, table: Table) -> None:
        prefix, after = (case.query.get(each, "") for each in ("prefix", "after"))
        found = case.answer.json
        end = found.get("next")

        def is_on_page(key: str) -> bool:
            return key.startswith(prefix) and key > after and (end is None or key <= end)

        session.reads.append((table, is_on_page))
        session.listed.add(table.name)
        documents = sorted(session.shown(table).items())
        expected = [_document(key, *document) for key, document in documents if is_on_page(key)]
        same_page(expected, found["documents"], int(case.query.get("limit", 100)))

    def _commit(self, case: Case, ledger: Ledger | None, tx: str, session: Session | None) -> None:
        if session is not None and session.answer is not None and ledger is session.ledger:
            if not same(_without_request(session.answer), _without_request(case.answer)):
                raise Wrong(f"a repeated commit gets the first answer: {session.answer.shown()}")
            return
        if session is None or ledger is not session.ledger:
            case.refuse("session-unknown")
            if session is not None:
                case.refuse("ledger-replaced")
            case.refused()
            return
        if not session.writes:
            if not case.refused():
                case.expect(tx=tx, revisions=[])
                del self._sessions[tx]
            return
        if case.problems or ledger is None:
            case.refused()
            return
        for table, was_read in session.reads:
            is_changed = any(map(was_read, table.changed_since(session.read_seq)))
            if self._table(case, ledger, table.name) is not table or is_changed:
                case.refuse("condition-failed")
            elif table.name in session.listed and table.erased_at > session.read_seq:
                # After listing a table, an erasure there may cause a conflict even if it changes no result.
                case.problems |= {case.answer.problem} & {"condition-failed"}
        for name, table in session.tables.items():
            if self._table(case, ledger, name) is not table:
                case.refuse("table-dropped")
        self._allowed(case, ledger, [_operation(*each) for each in session.writes.items()])
        session.answer = case.answer
        if case.refused():
            self._refusal(case, ledger)
            return
        found = case.expect(tx=tx)
        ledger.block(found["seq"], tx, found["at"])
        made = {(each["table"], each["key"]): each["version"] for each in found["revisions"]}
        written = {
            (name, key): ledger.write(session.tables[name], key, data, found["seq"])
            for (name, key), data in session.writes.items()
        }
        if made != written:
            raise Wrong(f"the revisions must be {written}")


def _document(key: str, data: Any, version: int | None) -> dict[str, Any]:
    found = {"key": key, "data": data}
    return found if version is None else {**found, "version": version}


def _operation(place: tuple[str, str], data: Any) -> dict[str, Any]:
    """The operation as it would be in a single-request transaction."""
    operation = {"op": "delete" if data is None else "put", "table": place[0], "key": place[1]}
    return operation if data is None else {**operation, "data": data}


def _without_request(answer: Answer) -> Any:
    """The members that a repeated commit must return. A stored refusal has no `field` and `rule`."""
    varying = "request_id", "detail", "field", "rule"
    return {name: value for name, value in answer.json.items() if name not in varying}
