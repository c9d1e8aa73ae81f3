"""A model of the HTTP API in plain dictionaries.

`Model.check` checks a response and updates the model with what was written. If a request has several errors,
the response may name any of them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import chain
from typing import Any, NamedTuple

from chaos.model import texts
from chaos.model.declared import Declared, read_declared
from chaos.model.exchange import Answer, Request, Wrong
from chaos.model.indexes import Index, is_index
from chaos.model.rules import Rules, is_retention
from chaos.model.texts import Bad, is_key, is_name
from chaos.model.updates import transactions_of, updated

STATUS = {
    **dict.fromkeys(("invalid-json", "duplicate-member", "invalid-number", "invalid-utf8"), 400),
    **dict.fromkeys(("nesting-too-deep", "not-an-object", "invalid-name", "invalid-parameter"), 400),
    **dict.fromkeys(("unknown-parameter", "invalid-header", "bad-precondition"), 400),
    "session-unknown": 404,
    **dict.fromkeys(("route-unknown", "ledger-unknown", "table-unknown", "not-found", "block-unknown"), 404),
    "index-unknown": 404,
    **dict.fromkeys(("ledger-replaced", "deletion-protected", "condition-failed", "already-erased"), 409),
    **dict.fromkeys(("unique-violation", "index-exists", "held", "retained", "rule-refused"), 409),
    **dict.fromkeys(("approval-required", "write-once"), 409),
    "hold-unknown": 404,
    **dict.fromkeys(("gone", "erased", "table-dropped"), 410),
    "version-mismatch": 412,
    "body-too-large": 413,
    **dict.fromkeys(("invalid-field", "idempotency-key-reused", "index-value-too-large"), 422),
    **dict.fromkeys(("query-invalid", "constraint-violation"), 422),
}
"""The problems that a healthy cluster returns, with their status."""


@dataclass
class Revision:
    """One version of a document; `data` is None for a delete, `erased` is the block that erased it."""

    table: Table
    key: str
    version: int
    seq: int
    data: Any
    erased: int | None = None
    context: Any = None
    is_context_erased: bool = False

    @property
    def etags(self) -> set[str]:
        """The ETags that match it: the version, alone or with the mark of its table."""
        return {f'"{self.version}"', f'"{self.version}-{self.table.mark}"'}


@dataclass
class Table:
    """A table; one that is dropped and created again becomes another table."""

    name: str
    created: int
    dropped: int | None = None
    documents: dict[str, list[Revision]] = field(default_factory=dict)
    mark: str = ""
    """In ETags, distinguishes tables of the same name; known from the first ETag on."""
    erased_at: int = -1
    """The newest block that erased a document of this table."""
    indexes: dict[str, Index] = field(default_factory=dict)
    rules: Rules = field(default_factory=Rules)
    declared: Declared = field(default_factory=Declared)

    @property
    def id(self) -> str:
        return f"{self.name}@{self.created}"

    def shown(self, key: str, seq: int) -> Revision | None:
        """The revision of a document that is current after block `seq`."""
        return next((each for each in reversed(self.documents.get(key, [])) if each.seq <= seq), None)

    def forbids(self, changes: dict[str, Any]) -> set[str]:
        """The problems that indexes, declaration and rules have with these changes; None deletes."""
        newest = {key: revisions[-1] for key, revisions in self.documents.items()}
        documents = {key: each.data for key, each in newest.items() if each.erased is None} | changes
        left = {key: self.declared.stored(data) for key, data in documents.items() if data is not None}
        found = {*chain(*(each.forbids(left, same) for each in self.indexes.values() if not each.failed))}
        for key, data in changes.items():
            found |= self.declared.forbids(data, is_first=key not in self.documents)
        return found | self.rules.forbid(*("delete" if data is None else "put" for data in changes.values()))

    def changed_since(self, seq: int) -> list[str]:
        """The keys whose current state differs from that after block `seq`."""
        newest = {key: revisions[-1] for key, revisions in self.documents.items()}
        return [
            key
            for key, each in newest.items()
            if each.seq > seq or (each.data is not None and (each.erased or 0) > seq)
        ]

    def live(self, key: str, seq: int) -> Revision | None:
        found = self.shown(key, seq)
        return None if found is None or found.data is None else found


class Done(NamedTuple):
    """The first request with an Idempotency-Key, and its response. `lines` are those of a bulk load."""

    request: object
    answer: Any
    lines: dict[int, tuple[Revision, str | None]]
    """Each line's revision, and the key that the line specified, if any."""


@dataclass
class Ledger:
    """A ledger; one that is deleted and created again becomes another ledger."""

    name: str
    id: str
    created_at: str
    protected: bool
    tables: list[Table] = field(default_factory=list)
    last: int = 0
    """The newest known block."""
    times: dict[int, str] = field(default_factory=dict)
    """The commit time of each block."""
    transactions: dict[str, tuple[str, object]] = field(default_factory=dict)
    """The status of each transaction, with its block or the reason for its refusal."""
    done: dict[str, Done] = field(default_factory=dict)

    def table(self, name: str, seq: int | None = None) -> Table | None:
        """The table with this name after block `seq`, dropped or not."""
        now = self.last if seq is None else seq
        return next(
            (each for each in reversed(self.tables) if each.name == name and each.created <= now), None
        )

    def holds(self, name: str) -> dict[int, Table]:
        """The tables on hold that have or had this name, by the id of the hold."""
        return {hold: each for each in self.tables if each.name == name for hold in each.rules.holds}

    def block(self, seq: int, tx: str | None = None, at: str | None = None) -> None:
        """Adds a new block."""
        if seq <= self.last:
            raise Wrong(f"block {seq} is not behind block {self.last}, which is older")
        self.last = seq
        if at is not None:
            self.times[seq] = at
        if tx is not None:
            if tx in self.transactions:
                raise Wrong(f"transaction id {tx} was given twice")
            self.transactions[tx] = ("committed", seq)

    def write(self, table: Table, key: str, data: Any, seq: int) -> int:
        """Adds a revision and returns its version."""
        revisions = table.documents.setdefault(key, [])
        revisions.append(Revision(table, key, len(revisions), seq, table.declared.stored(data)))
        return len(revisions) - 1


class Case:
    """Checks one request: collects its errors and compares them with the response."""

    def __init__(self, request: Request, answer: Answer) -> None:
        self.request = request
        self.answer = answer
        self.problems: set[str] = set()
        """Reasons for which the request must be refused."""
        self.names = request.names[1:]
        self.query: dict[str, str] = {}

    def refuse(self, problem: str) -> None:
        self.problems.add(problem)

    def attempt(self, read: Callable[[], Any]) -> Any:
        """The result of `read`; if it raises Bad, records the problems and returns None."""
        try:
            return read()
        except Bad as error:
            self.problems.update(error.args)
            return None

    def refused(self) -> bool:
        """Whether the request was refused as expected. Raises Wrong if the response is not allowed."""
        found = self.answer.problem
        if found and STATUS.get(found, self.answer.status) != self.answer.status:
            raise Wrong(f"{found} has status {STATUS[found]}, not {self.answer.status}")
        if found not in (self.problems or {""}):
            expected = " or ".join(sorted(self.problems)) or "a success"
            raise Wrong(f"expected {expected}")
        return bool(self.problems)

    def parameters(self, *known: str) -> None:
        """Checks the query string against the parameters that the endpoint accepts."""
        pairs = self.request.query
        self.query = dict(pairs)
        if len(self.query) != len(pairs):
            self.refuse("invalid-parameter")
        for name, text in pairs:
            if name not in ("ledger_id", *known):
                self.refuse("unknown-parameter")
            elif not _is_value(name, text, self.request):
                self.refuse("invalid-parameter")
            else:
                continue
            self.query.pop(name, None)

    def number(self, name: str) -> int | None:
        return int(self.query[name]) if name in self.query else None

    def body(self, size_bytes_max: int = texts.DOCUMENT_BYTES_MAX) -> Any:
        return self.attempt(lambda: texts.read_object(self.request.body, size_bytes_max))

    def expect(self, **members: object) -> Any:
        """The JSON of the response, in which these members must have these values."""
        found = self.answer.json
        for name, wanted in members.items():
            if not same(found.get(name), wanted):
                raise Wrong(f"{name} must be {wanted!r:.300}")
        return found


def same(one: object, other: object) -> bool:
    """Compares as JSON: 1 equals 1.0, but not true."""
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(same(one[name], other[name]) for name in one)
    if isinstance(one, list | tuple) and isinstance(other, list | tuple):
        return len(one) == len(other) and all(map(same, one, other))
    return isinstance(one, bool) == isinstance(other, bool) and one == other


_ids = {
    "ledger_id": re.compile("[0-9a-f]{32}"),
    "table_id": re.compile("[A-Za-z0-9_][A-Za-z0-9_-]{0,127}@(0|[1-9][0-9]{0,15})"),
}
_CONTEXTS = "_stele_contexts@"
_whole = re.compile("0|[1-9][0-9]{0,15}")
_repeat_key = re.compile("[!-~]{1,255}")
_etag = r'(W/)?"(0|[1-9][0-9]{0,15})(-[0-9a-f]{8})?"'
_after = {
    "tables": re.compile("[^/]{0,128}(/[0-9a-f]{32})?"),
    "documents": re.compile("[^/]*(/[0-9a-f]{8})?"),
    "history": re.compile("(0|[1-9][0-9]{0,15})-[0-9a-f]{8}"),
}
"""By the last segment of the list's path."""
_etags = re.compile(rf"\*|{_etag}([ \t]*,[ \t]*{_etag})*")


def _read_etags(text: str) -> set[str]:
    """The ETags in an If-Match or If-None-Match. Weak ones count, because proxies create them."""
    return {each.strip().removeprefix("W/") for each in text.split(",")}


def _is_value(name: str, text: str, request: Request) -> bool:
    if name in ("consistency", "proof"):
        return text in {"consistency": ("strong", "snapshot"), "proof": ("true", "false")}[name]
    if name in _ids:
        return _ids[name].fullmatch(text) is not None
    if name == "as_of":
        try:
            return bool(texts.read_time(text))
        except Bad:
            return False
    if name == "prefix":
        return len(text) <= 512
    if name == "after":
        return len(text) <= 521 and _after[request.names[-1]].fullmatch(text) is not None
    least, most = (1, 1000) if name == "limit" else (0, texts.INTEGER_MAX)
    return _whole.fullmatch(text) is not None and least <= int(text) <= most


class Model:
    """All ledgers of a cluster.

    `blocks(ledger, seq)` must return the blocks from `seq` on: not every response names its block and time,
    and the cluster adds seals on its own.
    """

    def __init__(self, blocks: Callable[[str, int], list[Any]]) -> None:
        self.ledgers: dict[str, Ledger] = {}
        self._blocks = blocks

    def check(self, request: Request, answer: Answer) -> None:
        """Checks a response. Raises Wrong when it is not allowed."""
        case = Case(request, answer)
        if "" in case.names:
            case.refuse("route-unknown")
            case.refused()
            return
        if not _repeat_key.fullmatch(request.headers.get("Idempotency-Key", "none")):
            case.refuse("invalid-header")
        if request.method == "POST" and {"If-Match", "If-None-Match"} & request.headers.keys():
            case.refuse("bad-precondition")  # The header would have no effect.
        match (request.method, *case.names):
            case "PUT", name:
                self._put_ledger(case, name)
            case "GET", name:
                self._get_ledger(case, name)
            case "DELETE", name:
                self._delete_ledger(case, name)
            case "GET", name, "usage":
                self._get_usage(case, name)
            case "GET", name, "tables":
                self._list_tables(case, name)
            case "PUT", name, "tables", table:
                self._put_table(case, name, table)
            case "PATCH", name, "tables", table:
                self._patch_table(case, name, table)
            case "GET", name, "tables", table:
                self._get_table(case, name, table)
            case "DELETE", name, "tables", table:
                self._delete_table(case, name, table)
            case "POST", name, "tables", table, "indexes":
                self._post_index(case, name, table)
            case "GET", name, "tables", table, "indexes":
                self._list_indexes(case, name, table)
            case "GET" | "DELETE", name, "tables", table, "indexes", index:
                self._one_index(case, name, table, index)
            case "GET" | "PUT", name, "tables", table, "retention":
                self._retention(case, name, table)
            case "GET" | "PUT", name, "tables", table, "approval-rules":
                self._approvals(case, name, table)
            case "POST", name, "tables", table, "holds":
                self._hold(case, name, table)
            case "POST", name, "tables", table, "holds", hold, "release":
                self._release(case, name, table, int(hold))
            case "PUT" | "DELETE", name, "tables", table, "documents", key:
                self._write(case, name, table, key)
            case "POST", name, "tables", table, "documents":
                self._write(case, name, table, None)
            case "GET", name, "tables", table, "documents", key:
                self._get(case, name, table, key)
            case "GET", name, "tables", table, "documents":
                self._list(case, name, table)
            case "GET", name, "tables", table, "documents", key, "history":
                self._history(case, name, table, key)
            case "POST", name, "transactions":
                self._transact(case, name)
            case ("POST", _, "batches") | ("PATCH", _, "tables", _, "documents", _):
                for each in transactions_of(request, answer):
                    self.check(*each)
            case "GET", name, "transactions", tx:
                self._get_transaction(case, name, tx)
            case "POST", name, "bulk":
                self._bulk(case, name)
            case "POST", name, "erasures":
                self._erase(case, name)
            case "GET", name, "blocks", seq:
                self._get_block(case, name, seq)
            case _:
                raise ValueError(f"the model does not know {request.method} {request.target}")

    # --- names ------------------------------------------------------------------------------------

    def _ledger(self, case: Case, name: str) -> Ledger | None:
        if not is_name(name):
            case.refuse("invalid-name")
        elif name not in self.ledgers:
            case.refuse("ledger-unknown")
        elif dict(case.request.query).get("ledger_id", self.ledgers[name].id) != self.ledgers[name].id:
            case.refuse("ledger-replaced")
        elif case.answer.headers.get("Stele-Ledger-Id", self.ledgers[name].id) != self.ledgers[name].id:
            raise Wrong(f"the answer is of another ledger than {self.ledgers[name].id}")
        return self.ledgers.get(name)

    def _table(self, case: Case, ledger: Ledger | None, name: str, seq: int | None = None) -> Table | None:
        """The table with this name; None, with a problem recorded, if it cannot be written or read."""
        table = self._any_table(case, ledger, name, seq)
        if ledger is None or table is None:
            return None
        if table.dropped is not None and table.dropped <= (ledger.last if seq is None else seq):
            case.refuse("table-dropped")
            return None
        return table

    def _page(self, case: Case, ledger: Ledger | None, table: Table | None, mark: str) -> None:
        """Refuses to continue a list that began in another table of the same name."""
        if not mark or ledger is None or table is None:
            return
        others = {each.mark for each in ledger.tables if each is not table}
        if not table.mark and mark not in others and case.answer.problem != "table-dropped":
            table.mark = "" if case.answer.problem else mark
        elif mark != table.mark:
            case.refuse("table-dropped")

    def _any_table(
        self, case: Case, ledger: Ledger | None, name: str, seq: int | None = None
    ) -> Table | None:
        """Like `_table`, but includes dropped tables, whose history can still be read."""
        if not is_name(name):
            case.refuse("invalid-name")
        if ledger is None:
            return None
        table = ledger.table(name, seq)
        if table is None:
            case.refuse("table-unknown")
        return table

    def _of_id(self, case: Case, ledger: Ledger | None, table: Table | None) -> Table | None:
        """The table that the parameter `table_id` names, if given; it has or had the name of `table`."""
        if ledger is None or table is None or "table_id" not in case.query:
            return table
        wanted = table.name, case.query["table_id"]
        found = next((each for each in ledger.tables if (each.name, each.id) == wanted), None)
        if found is None:
            case.refuse("table-unknown")
        return found

    # --- ledgers ----------------------------------------------------------------------------------

    def _put_ledger(self, case: Case, name: str) -> None:
        case.parameters()
        settings = case.body(64 << 10) if case.request.body else {}
        wanted = None if settings is None else settings.get("deletion_protection")
        if settings and (settings.keys() != {"deletion_protection"} or not isinstance(wanted, bool)):
            case.refuse("invalid-field")
        if not is_name(name):
            case.refuse("invalid-name")
        elif "ledger_id" in case.query:
            self._ledger(case, name)
        if case.refused():
            return
        ledger = self.ledgers.get(name)
        if ledger is None:
            found = case.expect(name=name, deletion_protection=wanted is not False)
            if case.answer.status != 201 or found["id"] in {each.id for each in self.ledgers.values()}:
                raise Wrong("a new ledger is 201 and has an id of its own")
            ledger = Ledger(name, found["id"], found["created_at"], found["deletion_protection"])
            ledger.times[0] = ledger.created_at
            self.ledgers[name] = ledger
            return
        ledger.protected = ledger.protected if wanted is None else wanted
        self._described(case, ledger)

    def _described(self, case: Case, ledger: Ledger) -> None:
        found = case.expect(
            name=ledger.name, id=ledger.id, created_at=ledger.created_at, deletion_protection=ledger.protected
        )
        if case.answer.status != 200 or found["size"] <= ledger.last:
            raise Wrong(f"status must be 200, and size at least {ledger.last + 1}")

    def _get_ledger(self, case: Case, name: str) -> None:
        ledger = self._ledger(case, name)
        self._view(case, ledger)
        if not case.refused() and ledger:
            self._described(case, ledger)

    def _delete_ledger(self, case: Case, name: str) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        if ledger and ledger.protected:
            case.refuse("deletion-protected")
        for rules in [each.rules for each in ledger.tables] if ledger else []:
            if rules.holds or rules.keep_days:
                case.refuse("held" if rules.holds else "retained")
            if rules.approvals:
                case.refuse("approval-required")
        if not case.refused():
            del self.ledgers[name]

    # --- tables -----------------------------------------------------------------------------------

    def _put_table(self, case: Case, name: str, table_name: str) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        if not is_name(table_name):
            case.refuse("invalid-name")
        wanted = read_declared((case.body(64 << 10) if case.request.body else None) or {})
        if wanted is None:
            case.refuse("invalid-field")
        table = None if ledger is None else ledger.table(table_name)
        if table and table.dropped is not None and table.rules.holds:
            case.refuse("held")
        if table and table.dropped is not None and table.rules.keep_days and table.documents:
            case.refuse("retained")
        if table and table.dropped is not None and table.declared.write_once:
            case.refuse("write-once")
        if table and table.dropped is None and wanted and not table.declared.satisfies(wanted):
            case.refuse("condition-failed")
        if case.refused() or ledger is None or wanted is None:
            return
        if table is None or table.dropped is not None:
            seq = case.expect(name=table_name, state="active")["created_seq"]
            ledger.block(seq)
            table = Table(table_name, seq, declared=wanted)
            ledger.tables.append(table)
            if case.answer.status != 201:
                raise Wrong("a new table is 201")
        case.expect(**_described(table, ledger.last))

    def _patch_table(self, case: Case, name: str, table_name: str) -> None:
        """Switches write-once on, or tries to switch it off."""
        case.parameters()
        ledger = self._ledger(case, name)
        table = self._table(case, ledger, table_name)
        wanted = case.body(64 << 10)["write_once"]
        if table and table.declared.write_once and not wanted:
            case.refuse("write-once")
        if case.refused() or ledger is None or table is None:
            return
        table.declared.write_once = wanted
        self._catch_up(ledger)
        if ("write_once_seq" in case.expect(**_described(table, ledger.last))) != wanted:
            raise Wrong("exactly the write-once tables have write_once_seq")

    def _get_usage(self, case: Case, name: str) -> None:
        ledger = self._ledger(case, name)
        seq = self._view(case, ledger)
        if case.refused() or ledger is None:
            return
        for found in case.answer.json["tables"]:
            table = ledger.table(found["table"], seq)
            if table is None:
                continue  # The catalogue: the model does not have its documents.
            revisions = [each.seq <= seq for each in chain(*table.documents.values())]
            live = [table.live(key, seq) for key in table.documents]
            wanted = sum(each is not None and each.erased is None for each in live), sum(revisions)
            if (found["documents"], found["revisions"]) != wanted:
                raise Wrong(f"table {table.id} holds {wanted} documents and revisions")

    def _get_table(self, case: Case, name: str, table_name: str) -> None:
        ledger = self._ledger(case, name)
        seq = self._view(case, ledger, "as_of_seq", "as_of")
        table = self._any_table(case, ledger, table_name, seq)
        if not case.refused() and table:
            case.expect(**_described(table, seq))

    def _list_tables(self, case: Case, name: str) -> None:
        """One page of all tables after `after`, up to `next` or the end."""
        ledger = self._ledger(case, name)
        seq = self._view(case, ledger, "as_of_seq", "as_of", "after", "limit")
        after, _, ledger_id = case.query.get("after", "").partition("/")
        if ledger and ledger_id not in ("", ledger.id):
            case.refuse("ledger-replaced")
        if case.refused() or ledger is None:
            return
        found = case.answer.json
        end = found["next"].partition("/")[0] if "next" in found else None
        names = sorted({each.name for each in ledger.tables if each.created <= seq})
        shown = [each for each in names if each > after and (end is None or each <= end)]
        tables = [ledger.table(each, seq) for each in shown]
        same_page(
            [{**_described(each, seq), "indexes": _indexes_now(each)} for each in tables if each],
            [_listed(each) for each in found["tables"]],
            int(case.query.get("limit", 1000)),
        )

    def _delete_table(self, case: Case, name: str, table_name: str) -> None:
        case.parameters("table_id")
        if "Idempotency-Key" in case.request.headers:
            case.refuse("invalid-header")  # The header would have no effect.
        ledger = self._ledger(case, name)
        table = self._table(case, ledger, table_name)
        if table and case.query.get("table_id", table.id) != table.id:
            case.refuse("table-dropped")
        if table and table.rules.holds:
            case.refuse("held")
        if table and table.rules.approvals:
            case.refuse("approval-required")
        if case.refused() or ledger is None or table is None:
            return
        for block in self._catch_up(ledger):
            if any(each["leaf"]["key"] == table_name for each in block["revisions"]):
                table.dropped = block["header"]["seq"]
        case.expect(**_described(table, ledger.last))

    # --- indexes ----------------------------------------------------------------------------------

    def _post_index(self, case: Case, name: str, table_name: str) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        table = self._table(case, ledger, table_name)
        body = case.body(64 << 10)
        if body is not None and not is_index(body):
            case.refuse("invalid-field")
        if case.problems or ledger is None or table is None or body is None:
            case.refused()
            return
        wanted = Index(body["name"], body["fields"], body.get("unique", False), 0)
        wanted.provable, wanted.sum = body.get("provable", False), body.get("sum")
        if wanted.provable and not (
            table.declared.has_fields and {*wanted.fields, wanted.sum} <= {"amount", None}
        ):
            case.refuse("rule-refused")
        known = table.indexes.get(wanted.name)
        if known and known.settings != wanted.settings:
            case.refuse("index-exists")
        if known is None and not case.problems:
            table.indexes[wanted.name] = wanted
            wanted.failed = bool(table.forbids({}))
            del table.indexes[wanted.name]
            if wanted.failed and (wanted.unique or wanted.provable):
                case.problems |= {"unique-violation", "constraint-violation"}
                self._catch_up(ledger)  # The index was created, and dropped.
        if case.refused():
            return
        if known is None:
            known = table.indexes[wanted.name] = wanted
            known.created = case.answer.json["created_seq"]
            ledger.block(known.created)
            if case.answer.status != 201:
                raise Wrong("a new index is 201")
        case.expect(**known.described())

    def _list_indexes(self, case: Case, name: str, table_name: str) -> None:
        ledger = self._ledger(case, name)
        self._view(case, ledger)
        table = self._table(case, ledger, table_name)
        if not case.refused() and table:
            found = [
                {key: each.get(key) for key in Index("", [], False, 0).described()}
                for each in case.answer.json["indexes"]
            ]
            if not same(found, [each.described() for each in table.indexes.values()]):
                raise Wrong(f"the table has the indexes {list(table.indexes)}")

    def _one_index(self, case: Case, name: str, table_name: str, index: str) -> None:
        """GET or DELETE of an index."""
        ledger = self._ledger(case, name)
        if case.request.method == "GET":
            self._view(case, ledger)
        else:
            case.parameters("created_seq")
        table = self._table(case, ledger, table_name)
        if not is_name(index):
            case.refuse("invalid-name")
        elif table and (
            index not in table.indexes
            or case.query.get("created_seq", str(table.indexes[index].created))
            != str(table.indexes[index].created)
        ):
            case.refuse("index-unknown")
        if case.refused() or table is None:
            return
        if case.request.method == "GET":
            case.expect(**table.indexes[index].described())
        else:
            del table.indexes[index]

    # --- retention and holds ----------------------------------------------------------------------

    def _retention(self, case: Case, name: str, table_name: str) -> None:
        """GET or PUT of a retention, also for dropped tables."""
        case.parameters(*(("table_id", "consistency", "min_seq") if case.request.method == "GET" else ()))
        ledger = self._ledger(case, name)
        table = self._of_id(case, ledger, self._any_table(case, ledger, table_name))
        body = case.body(64 << 10) if case.request.method == "PUT" else None
        if body is not None and not is_retention(body):
            case.refuse("invalid-field")
        elif body is not None and table:
            case.problems |= table.rules.forbid_expiry(body)
            if not table.rules.allow(body):
                case.refuse("rule-refused")
        if case.refused() or ledger is None or table is None:
            return
        if body is not None:
            table.rules.keep_days = body["keep_days"]
            table.rules.erase_after_days = body.get("erase_after_days", table.rules.erase_after_days)
            self._catch_up(ledger)
        found = case.expect(**table.rules.described())
        holds = {
            hold: each.id
            for hold, each in sorted(ledger.holds(table.name).items())
            if each is table or "table_id" not in case.query
        }
        if {each["id"]: each["table_id"] for each in found["holds"]} != holds:
            raise Wrong(f"the holds are {holds}")

    def _approvals(self, case: Case, name: str, table_name: str) -> None:
        """GET or the first PUT of approval rules; changes would need signatures."""
        case.parameters()
        ledger = self._ledger(case, name)
        find = self._table if case.request.method == "PUT" else self._any_table
        table = find(case, ledger, table_name)
        wanted = case.body(64 << 10)["rules"] if case.request.method == "PUT" else None
        if wanted and table and table.rules.approvals not in ([], wanted):
            case.refuse("approval-required")
        if case.refused() or ledger is None or table is None:
            return
        if wanted is not None:
            table.rules.approvals = wanted
            self._catch_up(ledger)
        case.expect(rules=table.rules.approvals)

    def _hold(self, case: Case, name: str, table_name: str) -> None:
        case.parameters("table_id")
        ledger = self._ledger(case, name)
        table = self._of_id(case, ledger, self._any_table(case, ledger, table_name))
        body = case.body(64 << 10)
        if body is not None and body.keys() >= {"key", "prefix"}:
            case.refuse("rule-refused")
        if case.refused() or ledger is None or table is None or body is None:
            return
        hold = case.expect(**body)["id"]
        ledger.block(hold)
        table.rules.holds[hold] = body

    def _release(self, case: Case, name: str, table_name: str, hold: int) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        table = self._any_table(case, ledger, table_name)
        held = ledger.holds(table.name).get(hold) if ledger and table else None
        if table and held is None:
            case.refuse("hold-unknown")
        if not case.refused() and ledger and held:
            del held.rules.holds[hold]
            self._catch_up(ledger)

    def _is_beyond(self, case: Case, ledger: Ledger, seq: int, problem: str) -> bool:
        """Whether block `seq` did not exist yet, for which the response is `problem`."""
        if seq <= ledger.last:
            return False
        self._catch_up(ledger)
        # A seal may have been added since the response.
        return seq > ledger.last or case.answer.problem == problem

    def _catch_up(self, ledger: Ledger) -> list[Any]:
        """Adds the blocks that no response mentioned."""
        blocks = self._blocks(ledger.name, ledger.last + 1)
        for block in blocks:
            ledger.block(block["header"]["seq"], at=block["header"]["at"])
        return blocks

    # --- reading documents ------------------------------------------------------------------------

    def _view(self, case: Case, ledger: Ledger | None, *known: str) -> int:
        """The block at which a read sees the ledger."""
        case.parameters("consistency", "min_seq", *known)
        if ledger is None:
            return 0
        asked = case.number("as_of_seq")
        newest = max(asked or 0, case.number("min_seq") or 0)
        if self._is_beyond(case, ledger, newest, "block-unknown"):
            case.refuse("block-unknown")
        shown = ledger.last if asked is None else asked
        if "as_of" in case.query:
            before = self._seq_at(ledger, texts.read_time(case.query["as_of"]))
            if before is None:
                case.refuse("not-found")
            shown = min(shown, before or 0)
        read = case.answer.headers.get("Stele-Read-Seq")
        if read is None:
            if case.answer.problem in ("", "gone", "erased"):
                raise Wrong("every read says as of which block it is")
            return shown
        if case.query.get("consistency") == "snapshot" and asked is None and "as_of" not in case.query:
            shown = int(read)
            if shown < (case.number("min_seq") or 0):
                raise Wrong("the answer is older than min_seq")
        elif newest_change(ledger, int(read)) != newest_change(ledger, shown):
            raise Wrong(f"the answer must be as of block {shown}, not {read}")
        # For a ledger itself, the body has its size instead.
        if case.answer.body and len(case.names) > 1 and case.answer.json.get("read_seq") != int(read):
            raise Wrong("read_seq in header and body must be the same")
        return shown

    def _seq_at(self, ledger: Ledger, time: datetime) -> int | None:
        """The newest block committed at or before this time; None before the first block."""
        for seq in reversed(_changes(ledger)):
            if seq not in ledger.times:
                ledger.times[seq] = self._blocks(ledger.name, seq)[0]["header"]["at"]
            if texts.read_time(ledger.times[seq]) <= time:
                return seq
        return None

    def _get(self, case: Case, name: str, table_name: str, key: str) -> None:
        ledger = self._ledger(case, name)
        seq = self._view(case, ledger, "as_of_seq", "as_of", "version", "proof")
        if not is_key(key):
            case.refuse("invalid-name")
        version = case.number("version")
        find = self._table if version is None else self._any_table
        table = find(case, ledger, table_name, seq)
        revision = None
        if table is not None:
            revision = table.shown(key, seq)
            if version is not None:
                revisions = [each for each in table.documents.get(key, []) if each.seq <= seq]
                revision = revisions[version] if version < len(revisions) else None
            if revision is None:
                case.refuse("not-found")
            elif revision.data is None:
                case.refuse("gone")
            elif revision.erased is not None:
                case.refuse("erased")
        if case.refused() or revision is None or ledger is None:
            newest = table.shown(key, seq) if table else None
            if newest and case.answer.problem in ("gone", "erased"):
                case.expect(current_version=newest.version)
            return
        self._tagged(case, ledger, revision)
        copies = case.request.headers.get("If-None-Match", "")
        if (case.answer.status == 304) != (
            copies == "*" or case.answer.headers["ETag"] in _read_etags(copies)
        ):
            raise Wrong("304 means that the reader's copy is this version, and is the answer then")
        if case.answer.status == 304:
            return
        found = case.expect(key=key, version=revision.version, seq=revision.seq, data=revision.data)
        if found["at"] != ledger.times.setdefault(revision.seq, found["at"]):
            raise Wrong("the time of a block never changes")

    def _tagged(self, case: Case, ledger: Ledger, revision: Revision) -> None:
        """Checks that the ETag has the version, and the mark that only this table has."""
        table = revision.table
        version, _, mark = case.answer.headers["ETag"].strip('"').partition("-")
        others = {each.mark for each in ledger.tables if each is not table}
        if version != str(revision.version) or mark != (table.mark or mark) or not mark or mark in others:
            raise Wrong(f"another ETag than that of version {revision.version} of table {table.id}")
        table.mark = mark

    def _list(self, case: Case, name: str, table_name: str) -> None:
        """One page of live documents with the prefix after `after`, up to `next` or the end."""
        ledger = self._ledger(case, name)
        seq = self._view(case, ledger, "as_of_seq", "as_of", "prefix", "after", "limit")
        table = self._table(case, ledger, table_name, seq)
        after, _, mark = case.query.get("after", "").partition("/")
        self._page(case, ledger, table, mark)
        if case.refused() or table is None:
            return
        found = case.answer.json
        end = found["next"].partition("/")[0] if "next" in found else None
        keys = [
            key
            for key in sorted(table.documents)
            if key.startswith(case.query.get("prefix", "")) and key > after and (end is None or key <= end)
        ]
        live = [each for each in (table.live(key, seq) for key in keys) if each and each.erased is None]
        same_page(
            [{"key": each.key, "version": each.version, "seq": each.seq, "data": each.data} for each in live],
            found["documents"],
            int(case.query.get("limit", 100)),
        )

    def _history(self, case: Case, name: str, table_name: str, key: str) -> None:
        """One page of versions below `after`, newest first, down to `next` or the first version."""
        ledger = self._ledger(case, name)
        seq = self._view(case, ledger, "after", "limit", "proof", "table_id")
        table = self._of_id(case, ledger, self._any_table(case, ledger, table_name, seq))
        if "table_id" in case.query and case.query.get("proof") == "true":
            case.refuse("invalid-parameter")
        if not is_key(key):
            case.refuse("invalid-name")
        if table and key not in table.documents and "after" not in case.query:
            case.refuse("not-found")
        after, _, mark = case.query.get("after", str(texts.INTEGER_MAX)).partition("-")
        self._page(case, ledger, table, mark)
        if case.refused() or table is None:
            return
        found = case.answer.json
        least = int(str(found.get("next", 0)).partition("-")[0])
        shown = [
            each for each in reversed(table.documents.get(key, [])) if least <= each.version < int(after)
        ]
        # The model does not know the block that erased a context.
        listed = [
            each | {"context_erased": True} if "context_erased" in each else each
            for each in found["revisions"]
        ]
        same_page([_in_history(each) for each in shown], listed, int(case.query.get("limit", 100)))

    # --- writing documents ------------------------------------------------------------------------

    def _repeated(self, case: Case, ledger: Ledger | None, request: object, *tables: str) -> bool:
        """Whether the request repeats one with the same Idempotency-Key and must get the same response."""
        key = case.request.headers.get("Idempotency-Key")
        if key is None:
            return False
        first = None if ledger is None else ledger.done.get(key)
        if first is None or (first.answer is None and not first.lines):
            return False
        now = [ledger.table(each) for each in tables] if ledger else []
        answer = first.answer or {"seq": 0}
        if first.request != request or any(each and each.created > answer["seq"] for each in now):
            # A table with the same name that was created since is a different one.
            case.refuse("idempotency-key-reused")
            return False
        if case.problems - _of_state:
            return False
        if case.answer.status >= 300 or case.answer.headers.get("Idempotent-Replayed") != "true":
            raise Wrong("a repeated request gets its first answer, marked as replayed")
        case.expect(**answer)
        return True

    def _remember(self, case: Case, ledger: Ledger, request: object) -> None:
        key = case.request.headers.get("Idempotency-Key")
        if key is not None:
            answer = {name: value for name, value in case.answer.json.items() if name not in _not_repeated}
            ledger.done[key] = Done(request, answer, {})

    def _write(self, case: Case, name: str, table_name: str, key: str | None) -> None:
        """PUT, POST or DELETE of one document."""
        case.parameters()
        ledger = self._ledger(case, name)
        table = self._table(case, ledger, table_name)
        data = None if case.request.method == "DELETE" else case.body()
        if key is not None and not is_key(key):
            case.refuse("invalid-name")
        now = None if table is None or key is None else table.shown(key, ledger.last if ledger else 0)
        live = now if now and now.data is not None else None
        self._preconditions(case, table, live if live and live.erased is None else None)
        if table and case.request.method == "DELETE" and live is None:
            case.refuse("not-found" if now is None else "gone")
        if table and (data is not None or case.request.method == "DELETE"):
            case.problems |= table.forbids({key or "": data})
        headers = case.request.headers
        request = (
            case.request.method,
            case.names[1:],
            repr(data),
            headers.get("If-Match"),
            headers.get("If-None-Match"),
        )
        if self._repeated(case, ledger, request, table_name):
            return
        if case.refused():
            self._refusal(case, ledger)
            if live and live.erased is None and case.answer.problem == "version-mismatch":
                case.expect(current_version=live.version)
            return
        if ledger is None or table is None:
            raise ValueError("a write without a table is refused")
        found = case.answer.json
        if key is None:
            key = str(found["key"])
            if key in table.documents:
                raise Wrong("a generated key must be new")
        ledger.block(found["seq"], found["tx"], found["at"])
        version = ledger.write(table, key, data, found["seq"])
        table.documents[key][-1].context = json.loads(headers.get("Stele-Context", "null"))
        case.expect(ledger=name, table=table_name, key=key, version=version)
        self._tagged(case, ledger, table.documents[key][-1])
        if case.answer.status != (200 if version else 201):
            raise Wrong("a first version is 201, a further one 200")
        self._remember(case, ledger, request)

    def _preconditions(self, case: Case, table: Table | None, live: Revision | None) -> None:
        match, none_match = (case.request.headers.get(each) for each in ("If-Match", "If-None-Match"))
        if match is not None and none_match is not None:
            case.refuse("bad-precondition")
        elif match is not None:
            if not _etags.fullmatch(match):
                case.refuse("bad-precondition")
            elif table and not (live and (match == "*" or live.etags & _read_etags(match))):
                case.refuse("version-mismatch")
        elif none_match is not None:
            if none_match != "*":
                case.refuse("bad-precondition")
            elif live is not None:
                case.refuse("version-mismatch")

    def _refusal(self, case: Case, ledger: Ledger | None) -> None:
        """Records a refusal with a `tx`, whose status can be queried later."""
        tx = case.answer.json.get("tx")
        if ledger and tx:
            ledger.transactions[tx] = ("refused", case.answer.problem)

    # --- transactions -----------------------------------------------------------------------------

    def _transact(self, case: Case, name: str) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        body = case.body(4 << 20)
        if body is not None and not _is_transaction(body):
            case.refuse("invalid-field")
        elif body is not None and any(texts.is_too_large(each.get("data")) for each in body["operations"]):
            case.refuse("body-too-large")
        if case.problems - {"ledger-unknown", "body-too-large"} or body is None:
            case.refused()
            return
        operations = self._as_puts(case, ledger, body["operations"])
        failed = [
            index
            for index, condition in enumerate(body.get("conditions", []))
            if not self._holds(case, ledger, condition, body.get("read_seq"))
        ]
        read_seq = body.get("read_seq", 0)
        if case.answer.status < 300:
            beyond = read_seq >= case.answer.json["seq"]
        else:
            beyond = ledger is not None and self._is_beyond(case, ledger, read_seq, "condition-failed")
        if failed or beyond:
            case.refuse("condition-failed")
        if ledger is not None:
            self._deletable(case, ledger, operations)
            self._allowed(case, ledger, operations)
        if self._repeated(case, ledger, repr(body), *(each["table"] for each in operations)):
            return
        if case.refused():
            self._refusal(case, ledger)
            if case.answer.problem == "condition-failed" and not (
                beyond or case.answer.json["condition"] in failed
            ):
                raise Wrong(f"only the conditions {failed} do not hold")
            return
        if ledger is None:
            raise ValueError("a transaction without a ledger is refused")
        found = case.answer.json
        ledger.block(found["seq"], found["tx"], found["at"])
        revisions = []
        for each in operations:
            table = ledger.table(each["table"])
            if table is not None:
                version = ledger.write(table, each["key"], each.get("data"), found["seq"])
                revisions.append({"table": each["table"], "key": each["key"], "version": version})
                if "shown" in each:
                    revisions[-1] |= each["shown"]
        case.expect(revisions=revisions)
        self._remember(case, ledger, repr(body))

    def _as_puts(self, case: Case, ledger: Ledger | None, operations: list[Any]) -> list[dict[str, Any]]:
        """The operations, with a put for each update. Its `shown` has what the response adds."""
        found: list[dict[str, Any]] = []
        for each in operations:
            table = None if ledger is None else ledger.table(each["table"])
            if each["op"] != "update" or ledger is None or table is None:
                found.append(each)
                continue
            declared, now = table.declared, table.shown(each["key"], ledger.last)
            earlier = [one for one in found if (one["table"], one["key"]) == (each["table"], each["key"])]
            before = declared.stored(earlier[-1].get("data")) if earlier else now and now.data
            if before is None or (not earlier and now and now.erased is not None):
                case.problems |= {"not-found", "gone"}
            after = updated(before or {}, each, is_declared=declared.has_fields)
            if after is None:
                case.refuse("constraint-violation")
            types = {"types": {"amount": "decimal"}} if declared.has_fields else {}
            shown = {"data": declared.stored(after), **types}
            found.append({**each, "op": "put", "data": after or {}, "shown": shown})
        return found

    def _holds(
        self, case: Case, ledger: Ledger | None, condition: dict[str, Any], read_seq: int | None
    ) -> bool:
        """Whether a condition of a transaction is met."""
        table = self._table(case, ledger, condition["table"])
        if ledger is None or table is None:
            return True
        if "version" in condition:
            live = table.live(condition["key"], ledger.last)
            return bool(condition["version"] == (live.version if live and live.erased is None else None))
        read = -1 if read_seq is None else read_seq
        if table.created > read:
            return False  # The read saw an earlier table of that name, or none.
        if condition.keys() == {"table"} and table.erased_at > read:
            return False
        changed = table.changed_since(read)
        if "key" in condition:
            return condition["key"] not in changed
        return not any(key.startswith(condition.get("prefix", "")) for key in changed)

    def _deletable(self, case: Case, ledger: Ledger, operations: Sequence[dict[str, Any]]) -> None:
        """Checks that the table of every operation exists, and the document of every delete."""
        live: dict[tuple[str, str], bool] = {}
        for each in operations:
            table = self._table(case, ledger, each["table"])
            if table is None:
                continue
            place = each["table"], each["key"]
            if each["op"] == "delete":
                now = table.shown(each["key"], ledger.last)
                if not live.get(place, now is not None and now.data is not None):
                    case.refuse("not-found" if now is None else "gone")
                    if place in live:
                        # The same document is deleted twice in this transaction.
                        case.refuse("gone")
                        case.refuse("not-found")
            live[place] = each["op"] == "put"

    def _allowed(self, case: Case, ledger: Ledger, operations: Sequence[dict[str, Any]]) -> None:
        """Checks each operation against the declaration, and their combined result against the indexes."""
        changes: dict[str, dict[str, Any]] = {}
        for each in operations:
            changed, table = changes.setdefault(each["table"], {}), ledger.table(each["table"])
            if table and table.dropped is None:
                case.problems |= table.declared.forbids(each.get("data"), is_first=each["key"] not in changed)
            changed[each["key"]] = each.get("data")
        for name, changed in changes.items():
            table = ledger.table(name)
            if table and table.dropped is None:
                case.problems |= table.forbids(changed)
                case.problems |= table.rules.forbid(
                    *(each["op"] for each in operations if each["table"] == name)
                )

    def _get_transaction(self, case: Case, name: str, tx: str) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        if not re.fullmatch("[0-9a-f]{32}", tx):
            case.refuse("invalid-name")
        if case.refused() or ledger is None:
            return
        found = case.answer.json
        if tx not in ledger.transactions and found["status"] == "committed":
            # Responses to bulk loads and table changes do not contain the transaction.
            if self._blocks(name, found["seq"])[0]["header"]["tx"] != tx:
                raise Wrong("the transaction's block must bear its id")
            return
        status, detail = ledger.transactions.get(tx, ("unknown", None))
        case.expect(status=status)
        if status == "committed":
            case.expect(seq=detail)

    # --- bulk loads -------------------------------------------------------------------------------

    def _bulk(self, case: Case, name: str) -> None:
        """Checks each line's result: written, refused with a reason, or already committed."""
        case.query = dict(case.request.query)
        if case.query.keys() - {"table", "ledger_id"}:
            case.refuse("unknown-parameter")
        default = case.query.get("table", "default")
        if not is_name(default):
            case.refuse("invalid-parameter")
        ledger = self._ledger(case, name)
        headers = case.request.headers
        key, first = headers.get("Idempotency-Key"), headers.get("Stele-First-Line", "1")
        if not re.fullmatch("[1-9][0-9]{0,15}", first):
            case.refuse("invalid-header")
        if case.refused() or ledger is None:
            return
        load = Done(("bulk", default), None, {})
        if key is not None:
            before = ledger.done.get(key, load)
            load = ledger.done[key] = before if before.answer or before.lines else load
        *answers, end = case.answer.lines
        answered = {each["line"]: each for each in answers}
        lines = [
            (number, *_read_line(line, default))
            for number, line in enumerate(case.request.body.split(b"\n"), int(first))
            if line
        ]
        # A committed line repeated with other content ends the load; lines sent around it can fail, too.
        ended = load.request != ("bulk", default) or any(
            number in load.lines and wanted and not _writes(ledger, wanted, *load.lines[number])
            for number, wanted, _ in lines
        )
        accepted = refused = 0
        for number, wanted, problems in lines:
            found = answered.pop(number, None)
            if found is None:
                if end["done"]:
                    raise Wrong(f"line {number} has no answer")
                continue
            error = found.get("error", {}).get("type", "").removeprefix("urn:stele:problem:")
            accepted, refused = accepted + (not error), refused + bool(error)
            if not ended or error not in ("idempotency-key-reused", "stream-gap"):
                self._line(ledger, load, number, wanted, problems, error, found)
        if case.answer.status != (200 if end["done"] and not refused else 422):
            raise Wrong("the status is 200 only if all lines are stored")
        if answered or (end["accepted"], end["refused"]) != (accepted, refused):
            raise Wrong(f"{accepted} lines were accepted and {refused} refused, none of them twice")

    def _line(
        self,
        ledger: Ledger,
        load: Done,
        number: int,
        wanted: dict[str, Any],
        problems: set[str],
        error: str,
        found: dict[str, Any],
    ) -> None:
        """Checks one line of a load: its form, and its result."""
        table = ledger.table(wanted["table"]) if wanted else None
        if wanted and (table is None or table.dropped is not None):
            problems.add("table-unknown" if table is None else "table-dropped")
        if table and any(
            each.table.name == table.name and each.table is not table for each, _ in load.lines.values()
        ):
            problems.add("table-dropped")
        before = load.lines.get(number)
        if (
            before is None
            and table
            and wanted["op"] == "delete"
            and not table.live(wanted["key"], ledger.last)
        ):
            problems.add("gone" if wanted["key"] in table.documents else "not-found")
        if before is None and table and wanted.get("key") in table.documents:
            newest = table.documents[wanted["key"]][-1]
            if any(later > number and each is newest for later, (each, _) in load.lines.items()):
                problems.add("condition-failed")
        if before is None and table:
            problems |= table.rules.forbid(wanted["op"])
            is_first = wanted.get("key") not in table.documents
            problems |= table.declared.forbids(wanted.get("data"), is_first=is_first)
        elif table and error:
            problems |= table.declared.unfit(wanted.get("data"))
        forbidden = set[str]()
        if not problems and before is None and table and wanted.get("data") is not None:
            forbidden = table.forbids({wanted.get("key", ""): wanted["data"]})
        # Lines that are committed together may swap unique values.
        possible = forbidden | {""} if forbidden <= {"unique-violation"} else forbidden
        if error not in (problems or possible):
            raise Wrong(f"line {number}: expected {' or '.join(sorted(problems)) or 'no problem'}")
        if bool(found.get("duplicate")) != (before is not None and not error):
            raise Wrong(f"line {number}: a duplicate is what was committed before, and nothing else")
        if error or before or table is None:
            return
        if found["seq"] > ledger.last:
            ledger.block(found["seq"])
        key = wanted.get("key", found["key"])
        version = ledger.write(table, key, wanted.get("data"), found["seq"])
        if not same([found["table"], found["key"], found["version"]], [table.name, key, version]):
            raise Wrong(f"line {number}: expected version {version} of {key!r}")
        load.lines[number] = table.documents[key][-1], wanted.get("key")

    # --- erasures and blocks ----------------------------------------------------------------------

    def _erase(self, case: Case, name: str) -> None:
        case.parameters()
        ledger = self._ledger(case, name)
        body = case.body(64 << 10)
        if body is not None and not _is_erasure(body):
            case.refuse("invalid-field")
        if case.problems - {"ledger-unknown"} or body is None or ledger is None:
            case.refused()
            return
        table = next(
            (each for each in ledger.tables if each.id == body["table"]), ledger.table(body["table"])
        )
        if table is None:
            case.refuse("table-unknown")
        revisions = [] if table is None else table.documents.get(body["key"], [])
        versions = range(len(revisions)) if body["versions"] == "all" else sorted(set(body["versions"]))
        chosen = [each for each in revisions if each.version in versions and each.erased is None]
        if table and (not revisions or versions[-1] >= len(revisions)):
            case.refuse("not-found")
        elif table and not chosen:
            case.refuse("already-erased")
        elif table and (problem := table.rules.forbid_erasing(body["key"])):
            case.refuse(problem)
        if table:
            case.problems |= table.rules.forbid("erase")
        if self._repeated(case, ledger, repr(body)):
            return
        if case.refused():
            return
        found = case.expect(
            ledger=name, table=table.id if table else "", key=body["key"], reason=body["reason"]
        )
        ledger.block(found["seq"], found["tx"], found["at"])
        if [each for low, high in found["versions"] for each in range(low, high + 1)] != [
            each.version for each in chosen
        ]:
            raise Wrong("the versions erased must be those asked for")
        if table is not None:
            table.erased_at = found["seq"]
        for each in chosen:
            each.erased = found["seq"]
            each.is_context_erased, each.context = each.context is not None, None
            for key, done in ledger.done.items():
                if done.answer and done.answer["seq"] == each.seq:
                    # The server forgets the request with the content, so a repeat cannot be compared with it.
                    ledger.done[key] = done._replace(request=None)
        self._remember(case, ledger, repr(body))

    def _get_block(self, case: Case, name: str, text: str) -> None:
        case.parameters("proof")
        ledger = self._ledger(case, name)
        if not _whole.fullmatch(text):
            case.refuse("invalid-name")
        elif ledger and self._is_beyond(case, ledger, int(text), "block-unknown"):
            case.refuse("block-unknown")
        if case.refused() or ledger is None:
            return
        block, seq = case.answer.json, int(text)
        if block["header"]["seq"] != seq or block["header"]["ledger"] != ledger.id:
            raise Wrong("another block than the one asked for")
        if seq in ledger.times and block["header"]["at"] != ledger.times[seq]:
            raise Wrong(f"the block's time was {ledger.times[seq]}")
        revisions = chain(*(each for table in ledger.tables for each in table.documents.values()))
        made = [each for each in revisions if each.seq == seq]
        written = {
            f"{each.table.id} {each.key} {each.version}": None if each.erased is not None else each.data
            for each in made
        }
        contexts = [
            each["data"]
            for each in block["revisions"]
            if each["leaf"]["table"].startswith(_CONTEXTS) and "data" in each
        ]
        if not same(contexts, [each.context for each in made if each.context is not None]):
            raise Wrong("the block has exactly the context of its request")
        shown = {
            "{table} {key} {version}".format(**each["leaf"]): each.get("data")
            for each in block["revisions"]
            if not each["leaf"]["table"].startswith(("$", "_stele_", "_index_roots@"))
        }
        if not same(written, shown):
            raise Wrong(f"the block holds {written!r:.600}")


def _is_transaction(body: dict[str, Any]) -> bool:
    """Whether the members of a transaction are well-formed."""
    operations, conditions = body.get("operations"), body.get("conditions", [])
    return (
        body.keys() <= {"operations", "conditions", "read_seq"}
        and isinstance(operations, list)
        and 1 <= len(operations) <= 10_000
        and all(map(_is_operation, operations))
        and isinstance(conditions, list)
        and len(conditions) <= 10_000
        and all(_is_condition(each, "read_seq" in body) for each in conditions)
        and _is_seq(body.get("read_seq", 0))
        and (bool(conditions) or "read_seq" not in body)
    )


def _is_operation(operation: Any) -> bool:
    if not isinstance(operation, dict) or not _names_document(operation):
        return False
    if operation.get("op") == "update":
        return bool(operation.keys() & {"add", "set", "remove"})
    put = operation.get("op") == "put" and isinstance(operation.get("data"), dict)
    return operation.keys() == ({"op", "table", "key", "data"} if put else {"op", "table", "key"}) and (
        put or operation["op"] == "delete"
    )


def _is_condition(condition: Any, has_read_seq: bool) -> bool:
    if not isinstance(condition, dict) or not _names_document({"key": "any", **condition}):
        return False
    if "version" in condition:
        version = condition["version"]
        return condition.keys() == {"table", "key", "version"} and (version is None or _is_seq(version))
    prefix = condition.get("prefix", "")
    return (
        has_read_seq
        and condition.keys() in ({"table"}, {"table", "key"}, {"table", "prefix"})
        and isinstance(prefix, str)
        and len(prefix) <= 512
    )


def _names_document(body: dict[str, Any]) -> bool:
    table, key = body.get("table"), body.get("key")
    return isinstance(table, str) and is_name(table) and isinstance(key, str) and is_key(key)


def _is_seq(value: Any) -> bool:
    return type(value) is int and 0 <= value <= texts.INTEGER_MAX


def _is_erasure(body: dict[str, Any]) -> bool:
    versions, reason = body.get("versions"), body.get("reason")
    return (
        body.keys() == {"table", "key", "versions", "reason"}
        and _names_document({**body, "table": str(body["table"]).partition("@")[0]})
        and (
            versions == "all"
            or (isinstance(versions, list) and versions != [] and all(map(_is_seq, versions)))
        )
        and isinstance(reason, str)
        and 1 <= len(reason) <= 1000
    )


def _read_line(line: bytes, default: str) -> tuple[dict[str, Any], set[str]]:
    """A line of a load with defaults, and the problems of its form; empty if it cannot be parsed."""
    try:
        wanted = {"op": "put", "table": default, **texts.read_object(line, texts.DOCUMENT_BYTES_MAX + 4096)}
    except Bad as error:
        return {}, set(error.args)
    key = wanted.get("key", "new")
    if (
        wanted.keys() - {"op", "table", "key", "data"}
        or not (isinstance(wanted["table"], str) and isinstance(key, str))
        or (wanted["op"], isinstance(wanted.get("data"), dict)) not in (("put", True), ("delete", False))
        or (wanted["op"] == "delete" and ("key" not in wanted or "data" in wanted))
    ):
        return {}, {"invalid-field"}
    problems = set() if is_key(key) and is_name(wanted["table"]) else {"invalid-name"}
    return wanted, problems | ({"body-too-large"} if texts.is_too_large(wanted.get("data")) else set())


def _writes(ledger: Ledger, wanted: dict[str, Any], revision: Revision, key: str | None) -> bool:
    """Whether a line matches what it wrote before. Erased content cannot be compared."""
    return (
        ledger.table(wanted["table"]) is revision.table
        and wanted.get("key") == key
        and (wanted["op"] == "delete") == (revision.data is None)
        and (
            revision.erased is not None
            or same(revision.table.declared.stored(wanted.get("data")), revision.data)
        )
    )


_of_state = {
    "ledger-unknown",
    "table-unknown",
    "table-dropped",
    "not-found",
    "gone",
    "version-mismatch",
    "condition-failed",
    "already-erased",
    "unique-violation",
    "index-value-too-large",
    "held",
    "retained",
    "approval-required",
    "write-once",
    "constraint-violation",
}
"""Problems caused by the current state, not by the request; they do not apply to a repeated request."""

_not_repeated = {"complete", "replicas"}
"""Members of a response that describe the current state."""


def _changes(ledger: Ledger) -> list[int]:
    """The blocks that changed the result of some read."""
    tables = [*(each.created for each in ledger.tables), *(each.dropped or 0 for each in ledger.tables)]
    documents = [each for table in ledger.tables for each in table.documents.values()]
    return sorted({0, *tables, *(each.seq for revisions in documents for each in revisions)})


def newest_change(ledger: Ledger, seq: int) -> int:
    """The newest block up to `seq` that changed the result of some read."""
    return max(each for each in _changes(ledger) if each <= seq)


def _described(table: Table, seq: int) -> dict[str, object]:
    dropped = table.dropped is not None and table.dropped <= seq
    state = "dropped" if dropped else "active"
    return {"name": table.name, "id": table.id, "state": state, "created_seq": table.created}


def _listed(table: dict[str, Any]) -> dict[str, Any]:
    """A table in a list, with the names of its indexes and without its declaration."""
    shown = {name: table[name] for name in table.keys() - {"declaration", "definitions", "write_once_seq"}}
    return {**shown, "indexes": [index["name"] for index in table["indexes"]]}


def _indexes_now(table: Table) -> list[str]:
    return [] if table.dropped is not None else list(table.indexes)


def _in_history(revision: Revision) -> dict[str, object]:
    shown: dict[str, object] = {
        "version": revision.version,
        "seq": revision.seq,
        "op": "put" if revision.data is not None else "delete",
        "principal": "anonymous",
    }
    if revision.context is not None:
        shown["context"] = revision.context
    if revision.is_context_erased:
        shown["context_erased"] = True
    if revision.erased is not None:
        return {**shown, "erased": revision.erased}
    return shown if revision.data is None else {**shown, "data": revision.data}


def same_page(expected: Sequence[dict[str, object]], found: Iterable[dict[str, Any]], limit: int) -> None:
    shown = [{name: value for name, value in each.items() if name not in ("tx", "at")} for each in found]
    if not same(expected, shown):
        raise Wrong(f"expected {expected!r:.600}")
    if len(shown) > limit:
        raise Wrong(f"more than {limit}")
