"""Generates random requests: few names, so that they collide; most valid, some with one error."""

from __future__ import annotations

import json
import random
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from urllib.parse import quote

from chaos.model.declared import FIELDS
from chaos.model.exchange import Answer
from chaos.model.files import CONTENTS, announcement
from chaos.model.queries import READS, TOTALS, WRITES
from chaos.model.script import Step
from chaos.model.updates import CHANGES

LEDGERS = ("a", "a", "a", "b")
TABLES = ("t", "t", "t", "u")
KEYS = ("k", "k", "k", "ka", "l", "é", "e\u0301", "a b", "\U0001f600", "\uffff", "%", "<x*512>")
ODD_KEYS = ("", ".", "..", "a/b", "\x00", "k\x7f", "<x*513>", "\udcff")
ODD_NAMES = ("9", "t t", "ö", "$tables", "<t*64>", "<t*63>", "..")
NUMBERS = (
    "0",
    "1",
    "-1",
    "1.0",
    "-0.0",
    "0.1",
    "1e2",
    "1.50",
    "9007199254740991",
    "0.30000000000000004",
    "5e-324",
)
ODD_NUMBERS = (
    "NaN",
    "-Infinity",
    "1e999",
    "9007199254740992",
    "<9*40>",
    "01",
    ".5",
    "+1",
    "99999999999999.99",
    "1e-400",
)
VALUES = (
    '"x"',
    '""',
    '"é\\u0000\\n"',
    '"\\ud83d\\ude00"',
    "null",
    "true",
    "[]",
    '{"a":{"b":[1,2]}}',
    '{"ä":1,"a":2}',
)
ODD_VALUES = (
    '"\\ud800"',
    '{"a":1,"a":2}',
    "",
    "tru",
    '"\udcff"',
    "<[*64><]*64>",
    '"<x*1048568>"',
    '"<x*1048569>"',
)
AMOUNTS = ("0", "9.5", '"25.100"', '"<9*36>.99"', "null", '"1<0*36>"', "9.505", "-0.01", '"lots"', "true")
LIMITS = ("1", "2", "3", "1000")
ODD_PARAMETERS = (
    "limit=0",
    "limit=1001",
    "min_seq=-1",
    "as_of=yesterday",
    "as_of_seq=1e3",
    "limt=1",
    "limit=1&limit=1",
)
OPERATIONS = ("put", "delete", "erase")
APPROVER = "approver+a7b4ed30+ATtqJ7zOtqQtYqOo0CpvDXNlMhV3HeJDpjrASKGLWdop"
REPEAT_KEYS = ("once", "twice", "thrice")
ODD_HEADERS = (
    ("Idempotency-Key", "a b"),
    ("If-Match", "3"),
    ("If-None-Match", '"3"'),
    ("Idempotency-Key", "<k*256>"),
)


class Generator:
    """Generates a sequence of requests, which can refer to earlier responses."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._steps: list[Step] = []
        self._planned: list[Callable[[], Step]] = []
        self._members: dict[str, list[int]] = defaultdict(list)
        """Numbers of the requests whose responses have a member of this name."""
        acts: dict[Callable[[], Step], int] = {
            self._put_ledger: 4,
            self._delete_ledger: 2,
            self._get_ledger: 1,
            self._move: 1,
            self._put_table: 8,
            self._patch_table: 1,
            self._delete_table: 3,
            self._get_table: 2,
            self._index: 4,
            self._provable_index: 2,
            self._totals: 4,
            self._rule: 5,
            self._statement: 8,
            self._write: 30,
            self._get: 20,
            self._list: 8,
            self._history: 6,
            self._transact: 16,
            self._update: 8,
            self._get_transaction: 2,
            self._begin: 3,
            self._in_session: 30,
            self._bulk: 8,
            self._erase: 2,
            self._file: 16,
            self._get_block: 3,
            self._again: 8,
        }
        self._acts = [act for act, weight in acts.items() for _ in range(weight)]

    def next(self) -> Step:
        """Generates the next request; numbers start at 1."""
        number = len(self._steps) + 1
        if number == 1:
            step = Step(0, "PUT", "/v1/ledgers/a")
        elif number == 2:
            step = Step(0, "PUT", "/v1/ledgers/a/tables/t", body=self._declaration())
        elif number == 3 and self._one_in(2):  # Later, most tables have a document without an amount.
            step = self._provable_index()
        elif self._planned:
            step = self._planned.pop(0)()
        else:
            step = self._rng.choice(self._acts)()
        self._steps.append(replace(step, number=number))
        return self._steps[-1]

    def answered(self, step: Step, answer: Answer) -> None:
        if answer.status < 300 and answer.body.startswith(b"{") and answer.body.endswith(b"}"):
            # The id of an upload is not that of a ledger.
            for name in ("missing",) if step.target.endswith("/uploads") else answer.json:
                self._members[name].append(step.number)

    # --- parts of requests ------------------------------------------------------------------------

    def _one_in(self, count: int) -> bool:
        return self._rng.randrange(count) == 0

    def _pick(self, usual: tuple[str, ...], odd: tuple[str, ...]) -> str:
        return self._rng.choice(odd if self._one_in(60) else usual)

    def _member(self, name: str, otherwise: str, *more: str) -> str:
        """A reference to a response, preferably a recent one."""
        numbers = self._members[name]
        if not numbers:
            return otherwise
        recent = numbers[-8:] if self._one_in(2) else numbers
        return f"<{self._rng.choice(recent)}.{name}{self._rng.choice(('', '', '', *more))}>"

    def _seq(self) -> str:
        return self._member("seq", "1", "-1", "+1", "+1000")

    def _ledger(self) -> str:
        return f"/v1/ledgers/{self._rng.choice(LEDGERS)}"

    def _table(self) -> str:
        return f"{self._ledger()}/tables/{_escaped(self._pick(TABLES, ODD_NAMES))}"

    def _document(self) -> str:
        return f"{self._table()}/documents/{_escaped(self._pick(KEYS, ODD_KEYS))}"

    def _data(self) -> str:
        """The JSON text of a document."""
        if self._one_in(5):
            return f'{{"amount":{self._rng.choice(AMOUNTS)},"n":{self._rng.choice(NUMBERS)}}}'
        number = self._pick(NUMBERS, ODD_NUMBERS)
        return self._rng.choice(('{"n":%s}', '{"n":%s}', '{"v":%s}')) % (
            number if self._one_in(2) else self._pick(VALUES, ODD_VALUES)
        )

    def _declaration(self) -> str:
        """The settings of a new table. Write-once is rare, because it refuses most requests."""
        wanted = {"fields": self._one_in(2) and FIELDS, "write_once": self._one_in(8)}
        given = {name: value for name, value in wanted.items() if value}
        return json.dumps(given) if given else ""

    def _query(self, *choices: str) -> str:
        chosen = [each for each in choices if self._one_in(3)]
        if self._one_in(60):
            chosen.append(self._rng.choice(ODD_PARAMETERS))
        return "?" + "&".join(chosen) if chosen else ""

    def _etags(self) -> str:
        """The ETag of some version, in one of the forms that clients send."""
        number = str(self._rng.randrange(3))
        exact = self._member("version", number).replace(".version", ".etag")
        return self._rng.choice(
            (f'"{number}"', f'"{exact}"', f'"{exact}"', f'W/"{exact}"', f'"7", "{exact}"', "*")
        )

    def _after(self, key: str) -> str:
        """A key, or the `next` of an earlier list."""
        return self._member("next", key) if self._one_in(2) else key

    def _view(self) -> tuple[str, ...]:
        """Parameters that select the version to read."""
        past = self._rng.choice(
            (f"as_of_seq={self._seq()}", f"as_of={self._member('at', '1999-01-01T00:00:00Z')}")
        )
        return past, f"min_seq={self._member('seq', '0')}", self._id()

    def _id(self) -> str:
        """A parameter that selects one ledger by its id, not a later one of the same name."""
        return f"ledger_id={self._member('verifier_key', '0' * 32).replace('.verifier_key', '.id')}"

    def _table_id(self) -> str:
        """A parameter that selects one table by its id, not a later one of the same name."""
        return f"table_id={self._member('created_seq', 't@1').replace('.created_seq', '.id')}"

    def _headers(self, *choices: tuple[str, str]) -> tuple[tuple[str, str], ...]:
        if self._one_in(60):
            return (self._rng.choice(ODD_HEADERS),)
        repeat_key = ("Idempotency-Key", self._rng.choice(REPEAT_KEYS) + str(len(self._steps) // 20))
        return tuple({name: value for name, value in (*choices, repeat_key) if self._one_in(4)}.items())

    # --- requests ---------------------------------------------------------------------------------

    def _put_ledger(self) -> Step:
        body = self._rng.choice(("", *['{"deletion_protection":false}'] * 3))
        return Step(0, "PUT", self._ledger() + self._query(self._id()), body=body)

    def _move(self) -> Step:
        """Pauses a ledger, and plans other requests and a wrong step. Then it resumes, for later writes."""
        path = f"{self._ledger()}/move"

        def step(state: str, target: str = "x") -> Step:
            return Step(0, "PUT", path, body=f'{{"state":"{state}","target":"{target}","size":0}}')

        others = self._rng.choices((self._write, self._get, self._erase, self._rule, self._put_table), k=4)
        wrong = self._rng.choice((("committed", "x"), ("moved", "x"), ("live", "y")))
        self._planned = [*others, partial(step, *wrong), partial(step, "live")]
        return step("paused")

    def _delete_ledger(self) -> Step:
        return Step(0, "DELETE", self._ledger() + self._query(self._id()))

    def _get_ledger(self) -> Step:
        usage = "/usage" if self._one_in(2) else ""
        return Step(0, "GET", self._ledger() + usage + self._query(f"min_seq={self._seq()}"))

    def _put_table(self) -> Step:
        return Step(0, "PUT", self._table() + self._query(self._id()), body=self._declaration())

    def _patch_table(self) -> Step:
        return Step(0, "PATCH", self._table(), body=json.dumps({"write_once": self._one_in(2)}))

    def _delete_table(self) -> Step:
        headers = (("Idempotency-Key", "drop"),) if self._one_in(8) else ()
        return Step(0, "DELETE", self._table() + self._query(self._table_id(), self._id()), headers)

    def _get_table(self) -> Step:
        if self._one_in(2):
            return Step(0, "GET", self._table() + self._query(*self._view()))
        choices = f"after={self._after(self._rng.choice(TABLES))}", f"limit={self._rng.choice(LIMITS)}"
        return Step(0, "GET", f"{self._ledger()}/tables" + self._query(*self._view(), *choices))

    def _index(self) -> Step:
        """Usually creates an index; otherwise lists, describes or drops one."""
        path = f"{self._table()}/indexes"
        if self._one_in(2):
            fields = self._pick(('["n"]', '["n"]', '["v.a","n"]', '["v"]'), ("[]", '["n..a"]', '["n","n"]'))
            unique = self._rng.choice(("", "", ',"unique":true'))
            body = f'{{"name":"{self._rng.choice("ij")}","fields":{fields}{unique}}}'
            return Step(0, "POST", path + self._query(self._id()), body=body)
        method = self._rng.choice(("GET", "GET", "DELETE"))
        if method == "GET" and self._one_in(2):
            return Step(0, "GET", path)
        one = f"{path}/{self._pick(('i', 'j'), ODD_NAMES[:1])}"
        created = self._query(f"created_seq={self._member('created_seq', '1')}") if method == "DELETE" else ""
        return Step(0, method, one + created)

    def _provable_index(self) -> Step:
        """Creates a provable index, and plans writes with amounts, their totals, and mostly its drop."""
        ledger, table, name = self._ledger(), self._rng.choice(TABLES), self._rng.choice("ij")
        path = f"{ledger}/tables/{table}"
        odd = ({"fields": ["n"]}, {"sum": "n"}, {"provable": False, "sum": "amount"})
        usual = ({"unique": False}, {"sum": "amount"}, {"sum": "amount"}, {"sum": "amount", "unique": True})
        settings: Mapping[str, object] = self._rng.choice(odd if self._one_in(6) else usual)

        def post() -> Step:
            body = f'{{"amount":{self._rng.choice(AMOUNTS[:5])}}}'
            return Step(0, "PUT", f"{path}/documents/{_escaped(self._rng.choice(KEYS))}", body=body)

        totals = partial(self._totals, ledger, table)
        self._planned = [post, post, post, totals, self._erase, self._update, post, totals]
        if not self._one_in(3):  # A sum refuses most other documents.
            self._planned.append(partial(Step, 0, "DELETE", f"{path}/indexes/{name}"))
        body = json.dumps({"name": name, "fields": ["amount"], "provable": True, **settings})
        return Step(0, "POST", f"{path}/indexes", body=body)

    def _totals(self, ledger: str = "", table: str = "") -> Step:
        statement = TOTALS.format(table or self._rng.choice(TABLES))
        body = json.dumps({"statement": statement, "parameters": [self._rng.choice((0, 9.5, 9.505, 25))]})
        return Step(0, "POST", f"{ledger or self._ledger()}/query{self._query(*self._view())}", body=body)

    def _rule(self) -> Step:
        """A retention, or a hold, which is usually released soon because it blocks other requests."""
        paths = {each.number: each.target.partition("?")[0] for each in self._steps[-20:]}
        holds = [number for number, path in paths.items() if path.endswith("/holds")]
        if holds and self._one_in(2):
            hold = self._rng.choice(holds)
            return Step(0, "POST", f"{paths[hold]}/<{hold}.id>/release")
        if self._one_in(2):
            covered = self._rng.choice(('"key":"k"', '"prefix":"k"', '"key":"l"', '"key":"k","prefix":"k"'))
            path = f"{self._table()}/holds" + self._query(self._table_id())
            return Step(0, "POST", path, body=f'{{"reason":"a case",{covered}}}')
        if self._one_in(8):
            # Requests here are not signed, so the rule can never be removed, nor can its table and ledger.
            rule = f'{{"operation":"{self._rng.choice(OPERATIONS)}","required":1,"approvers":["{APPROVER}"]}}'
            path = f"{self._ledger()}/tables/u/approval-rules"
            return Step(0, "PUT", path, body=f'{{"rules":[{rule}]}}')
        path = f"{self._table()}/retention"
        if self._one_in(2):
            return Step(0, "GET", path + self._query(self._table_id()))
        usual = ('{"keep_days":0}', '{"keep_days":0,"erase_after_days":9}', '{"keep_days":0}')
        odd = ('{"keep_days":1}', '{"keep_days":1,"erase_after_days":0}', '{"keep_days":-1}', "{}")
        return Step(0, "PUT", path, body=self._rng.choice(odd if self._one_in(10) else usual))

    def _statement(self) -> Step:
        """A query or a data-modifying statement."""
        path = f"{self._ledger()}/query"
        table, number = self._rng.choice(TABLES), self._rng.choice(NUMBERS)
        reads = not self._one_in(4)
        statement = self._rng.choice([*(READS if reads else WRITES)]).format(table)
        body = f'{{"statement":"{statement}","parameters":[{number}]}}'
        return Step(0, "POST", path + (self._query(*self._view()) if reads else ""), body=body)

    def _write(self) -> Step:
        context = "Stele-Context", f'{{"ticket":{len(self._steps)}}}'
        headers = self._headers(("If-Match", self._etags()), ("If-None-Match", "*"), context)
        if self._one_in(6):
            return Step(
                0, "DELETE", self._document(), tuple(each for each in headers if each[0] != "If-None-Match")
            )
        if self._one_in(12):
            return Step(0, "POST", f"{self._table()}/documents", self._headers(), self._data())
        return Step(0, "PUT", self._document() + self._query(self._id()), headers, self._data())

    def _get(self) -> Step:
        query = self._query(*self._view(), f"version={self._rng.randrange(4)}")
        headers = (("If-None-Match", self._etags()),) if self._one_in(6) else ()
        return Step(0, "GET", self._document() + query, headers)

    def _list(self) -> Step:
        prefix, after = (quote(self._rng.choice(("", "k", "e", "l", "é")), safe="") for _ in range(2))
        choices = f"prefix={prefix}", f"after={self._after(after)}", f"limit={self._rng.choice(LIMITS)}"
        return Step(0, "GET", f"{self._table()}/documents" + self._query(*self._view(), *choices))

    def _history(self) -> Step:
        version = self._member("version", "3-00000000").replace(".version", ".etag")
        choices = f"after={version}", f"limit={self._rng.choice(LIMITS)}", self._table_id()
        return Step(0, "GET", f"{self._document()}/history" + self._query(*choices))

    def _operation(self) -> str:
        table, key = (
            json.dumps(self._pick(*each), ensure_ascii=False)
            for each in ((TABLES, ODD_NAMES), (KEYS, ODD_KEYS))
        )
        if self._one_in(5):
            return f'{{"op":"delete","table":{table},"key":{key}}}'
        return f'{{"op":"put","table":{table},"key":{key},"data":{self._data()}}}'

    def _condition(self) -> str:
        place = f'"table":"{self._rng.choice(TABLES)}"'
        key = f'{place},"key":"{self._rng.choice(("k", "ka", "l", "é"))}"'
        version = self._rng.choice(("null", "0", "1", "2"))
        choices = f'{key},"version":{version}', key, key, f'{place},"prefix":"k"', place
        return f"{{{self._rng.choice(choices)}}}"

    def _transact(self) -> Step:
        operations = ",".join(self._operation() for _ in range(self._rng.choice((1, 1, 2, 3))))
        conditions = ",".join(self._condition() for _ in range(self._rng.choice((0, 1, 1, 2))))
        read_seq = f'"read_seq":{self._seq()},'
        if not conditions and len(self._steps) % 8:  # Alone, it is refused.
            read_seq = ""
        body = f'{{{read_seq}"conditions":[{conditions}],"operations":[{operations}]}}'
        query = self._query(self._id()) if self._one_in(8) else ""
        return Step(0, "POST", f"{self._ledger()}/transactions{query}", self._headers(), body)

    def _update(self) -> Step:
        if self._one_in(4):
            document = f"{self._rng.choice(TABLES)}/documents/{self._rng.choice(('k', 'l'))}"
            change = self._rng.choice(CHANGES)
            return Step(0, "PATCH", f"{self._ledger()}/tables/{document}", body=f"{{{change}}}")
        if self._one_in(3):
            keys = [f'"idempotency_key":"batch-{len(self._steps)}-{number}"' for number in range(3)]
            listed = ",".join(f"{{{key},{self._updates()}}}" for key in keys)
            return Step(0, "POST", f"{self._ledger()}/batches", body=f'{{"transactions":[{listed}]}}')
        return Step(0, "POST", f"{self._ledger()}/transactions", body=f"{{{self._updates()}}}")

    def _updates(self) -> str:
        """The operations of a transaction: updates, which may follow a put of the same document."""
        place = f'"table":"{self._rng.choice(TABLES)}","key":"{self._rng.choice(("k", "k", "l"))}"'
        put = f'{{"op":"put",{place},"data":{{"amount":9.5}}}},' if self._one_in(3) else ""
        changes = self._rng.choices(CHANGES, k=self._rng.choice((1, 1, 2)))
        updates = ",".join(f'{{"op":"update",{place},{each}}}' for each in changes)
        return f'"operations":[{put}{updates}]'

    def _get_transaction(self) -> Step:
        return Step(0, "GET", f"{self._ledger()}/transactions/{self._member('tx', '0' * 32)}")

    def _begin(self) -> Step:
        return Step(0, "POST", f"{self._ledger()}/sessions")

    def _in_session(self) -> Step:
        """A request in a recent transaction, usually the last one."""
        numbers = self._members["session"]
        if not numbers:
            return self._begin()
        number = numbers[-1] if self._one_in(2) else self._rng.choice(numbers[-4:])
        session = f"{self._steps[number - 1].target}/<{number}.session>"
        table = f"{session}/tables/{_escaped(self._pick(TABLES, ODD_NAMES))}/documents"
        document = f"{table}/{_escaped(self._pick(KEYS, ODD_KEYS))}"
        if self._one_in(8):
            return Step(0, "POST", f"{session}/commit")
        if self._one_in(50):
            return Step(0, "DELETE", session)
        choices = (
            Step(0, "PUT", document, body=self._data()),
            Step(0, "PUT", document, body=self._data()),
            Step(0, "GET", document),
            Step(0, "GET", table + self._query("prefix=k", "after=k", f"limit={self._rng.choice(LIMITS)}")),
            Step(0, "DELETE", document),
        )
        return self._rng.choice(choices)

    def _line(self) -> str:
        key = json.dumps(self._pick(KEYS, ODD_KEYS), ensure_ascii=False)
        if self._one_in(8):
            return f'{{"op":"delete","key":{key}}}'
        data = f'{{"n":{self._rng.choice(ODD_NUMBERS)}}}' if self._one_in(6) else self._data()
        return f'{{"key":{key},"data":{data}}}' if self._rng.random() < 0.9 else f'{{"data":{data}}}'

    def _bulk(self) -> Step:
        """A bulk load, or an earlier one repeated, with a corrected line or from a later line on."""
        earlier = [each for each in self._steps[-40:] if "/bulk" in each.target and each.headers]
        if not earlier or self._one_in(2):
            body = "\n".join(self._line() for _ in range(self._rng.randrange(1, 6)))
            # A repeated load reuses its key, so a key must belong to one table.
            table = self._rng.choice(TABLES)
            key = ("Idempotency-Key", f"load-{table}-{len(self._steps) // 40}")
            headers = () if self._one_in(3) else (key,)
            return Step(0, "POST", f"{self._ledger()}/bulk?table={table}", headers, body)
        step = self._rng.choice(earlier)
        lines = step.body.split("\n")
        if self._one_in(3):
            return step
        lines[self._rng.randrange(len(lines))] = self._line()
        return replace(step, body="\n".join(lines))

    def _erase(self) -> Step:
        versions = self._rng.choice(('"all"', "[0]", "[0,1]", "[1,0,1]", "[7]"))
        table = f"t@{self._member('created_seq', '1')}" if self._one_in(4) else self._rng.choice(TABLES)
        key = self._rng.choice(("k", "ka", "l"))
        body = f'{{"table":"{table}","key":"{key}","versions":{versions},"reason":"asked for"}}'
        return Step(0, "POST", f"{self._ledger()}/erasures", self._headers(), body)

    def _file(self) -> Step:
        """The next request for a recent upload, or any one."""
        numbers = self._members["missing"]
        if not numbers or self._one_in(5):
            document = f"{self._rng.choice(TABLES)}/documents/{self._rng.choice(('k', 'l'))}"
            body = announcement(self._rng.choice([*CONTENTS]))
            return Step(0, "POST", f"{self._ledger()}/tables/{document}/uploads", body=body)
        number = self._rng.choice(numbers[-4:]) if self._one_in(4) else numbers[-1]
        begun, upload = self._steps[number - 1], f"<{number}.id>"
        content = "bad" if self._one_in(10) else CONTENTS[json.loads(begun.body)["name"]]
        files = begun.target.removesuffix("uploads") + "attachments"
        data = "" if self._one_in(3) else ',"data":{"amount":9.5}'
        in_order = (
            Step(0, "PUT", f"{begun.target}/{upload}/0", body=content),
            Step(0, "POST", files, body=f'{{"uploads":["{upload}"]{data}}}'),
            Step(0, "GET", f"{files}/{upload}/content"),
        )
        done = sum(upload in each.target + each.body for each in self._steps[number:])
        return self._rng.choice(in_order) if self._one_in(4) else in_order[min(done, 2)]

    def _get_block(self) -> Step:
        return Step(0, "GET", f"{self._ledger()}/blocks/{self._seq()}")

    def _again(self) -> Step:
        """Repeats an earlier request, except a pause, which nothing would end."""
        return self._rng.choice([each for each in self._steps[-30:] if not each.target.endswith("/move")])


def _escaped(text: str) -> str:
    """One path segment, percent-encoded; placeholders for repetitions are kept."""
    return text if text.startswith("<") else quote(text, safe="", errors="surrogateescape")
