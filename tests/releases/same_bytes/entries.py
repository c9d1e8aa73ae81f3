"""Draws Raft entries. Like a leader, it reads a store to which it applies them."""

from collections import Counter

import msgspec
from msgspec.structs import astuple, replace

from chaos.simulation.workload import Workload
from node.stamps import Stamps
from stele.format.block import commitment, parse_header
from stele.format.canonical import canonicalize
from stele.format.index_keys import between
from stele.format.signed_write import write_statement
from stele.format.signing import signed_by
from stele.rules.declaration import Check, Condition, Declaration, Field, Reference
from stele.rules.system import CONTEXTS_TABLE, COUNTERS_TABLE
from storage import commands as c
from storage.outcomes import Committed, Refused
from storage.versions.command_versions import least_version
from tests.releases.same_bytes.malformed import malformed_commands
from tests.storage.apply.signing import rule, signers
from tests.storage.apply.test_restarts import seals
from tests.storage.driver import START_US

VERSION = 14
"""The protocol version of 0.5.0."""
MAIN, PASSING = "main", "passing"
"""The first ledger grows. The second one is deleted now and then."""

KEYS = tuple(f"k{number}" for number in range(8))
ODD_KEYS = ('a"b', "a\\b", "a'b", " ", "...", "%s{0}", "cé", "ce\u0301", "a\u2028", "a😀", "k" * 512)
LAST_KEYS = ("é" * 256, "日本", "\U0010ffff")
"""After one of these keys, no new key is the greatest of its table."""
APPROVER, STRANGER = signers("approver", "stranger")

_FIELDS = Field("INT", "n", not_null=True), Field("DECIMAL", "amount", precision=9, scale=2)
_COVERED = Condition(">=", (Condition("field", path=("amount",)), Condition("number", value="0")))
CHECKED = Declaration(_FIELDS, (Check("covered", _COVERED),))
_OWNER = Field("STRING", "owner")
TABLES = {
    "plain": None,
    "indexed": None,
    "accounts": CHECKED,
    "orders": Declaration((*_FIELDS, _OWNER), references=(Reference("owned", (("owner",),), "accounts"),)),
    "keyed": Declaration(
        (*_FIELDS, _OWNER, Field("STRING", "id", not_null=True)), closed=True, primary_key=("id",)
    ),
    "once": None,
    "signed": None,
    "changing": None,
}
INDEXES = {
    "one_n": (c.CreateIndex, ("n",), True, {}),
    "by_owner": (c.CreateIndex, ("owner", "amount"), False, {}),
    "proven": (c.CreateProvableIndex, ("owner",), False, {"sum": "n"}),
}
FIRST_INDEXES = {"indexed": ("one_n", "by_owner"), "accounts": ("by_owner",), "orders": ("proven", "one_n")}
ODD_MEMBERS = (
    *({"n": each} for each in (None, "1", 0.5, True, 1, 1, 1, 1)),
    *({"amount": each} for each in (None, "-1.00", "1.5", 7, "10000000.00")),
    *({"owner": each} for each in (None, "nobody", 5, ["k0"], "o" * 1100, "p" * 1100)),
    {"id": "other"},
    {"Amount": "1.00"},
    {"note": {"é": ['"\n', 1e-7]}},
)
CHANGES = (
    *({"add": [[["amount"], each]]} for each in ("0.01", 7, "-60", "0.005")),
    *({"add": [[["n"], each]]} for each in (1000, -1, 2**53 - 1)),
    *({"set": [[["owner"], each]]} for each in ("k1", "nobody")),
    {"set": [[["note", "count"], 0.1]], "remove": [["owner"]]},
    {"remove": [["n"]]},
)


class Entries:
    """`reached` counts the reasons of refusals and the kinds of commits."""

    def __init__(self, rng, store):
        self.rng, self.store = rng, store
        self.reached = Counter()
        self.now_us = START_US
        self.stamps = Stamps(lambda: self.now_us * 1000, rng.randbytes)
        self.workload = Workload(rng)
        self.count = 1
        self.sent = {MAIN: [], PASSING: []}
        self.parts = {}
        self.strict_from = rng.randrange(2, 30)
        signed = c.SignedOperation(0, signed_by(b"nothing", [STRANGER], None))
        self.malformed = [*malformed_commands(rng, MAIN, self.origin, signed)]
        rng.shuffle(self.malformed)

    def draw(self, *, is_first, is_last):
        """The next payload. The flags say whether it is the first or the last entry of a process."""
        index = self.store.machine.applied_index + 1
        self.now_us += -500_000 if self.chance(0.02) else self.rng.randrange(200_000)
        commands = []
        if index == 1:
            return self.applied(index, self.creation(MAIN) + self.creation(PASSING))
        if is_first:  # The new process knows these ids only from its store.
            commands += [self.with_id_of_block(name, back) for name in self.sent for back in range(4)]
        if index == self.strict_from:
            commands.append(c.RequireVersion(VERSION))
        for _ in range(self.rng.choice((1, 1, 1, 2, 4, 16))):
            commands += self.request()
        if is_last:  # Leave dirty buckets, and revisions after the last seal.
            commands += self.put(MAIN, "plain") + self.seal() + self.put(MAIN, "plain")
        return self.applied(index, [each for each in commands if least_version(each) <= VERSION])

    def applied(self, index, commands):
        payload = c.encode_group(commands, self.now_us)
        for command, outcome in zip(commands, self.store.machine.apply(index, payload), strict=True):
            self.reached.update(kinds_of(command, outcome))
            if command.ledger not in self.sent:
                self.workload.learn([outcome])
        return payload

    def request(self):
        weights = {
            self.put: 20,
            self.transaction: 30,
            self.history: 8,
            self.odd_documents: 3,
            self.deletion: 0.5,
            self.load: 5,
            self.stream: 6,
            self.repetition: 5,
            self.other_id: 6,
            self.erasure: 3,
            self.change_between_writes: 6,
            self.index_building: 3,
            self.seal: 4,
            self.simulated: 16,
            self.some_malformed: 6,
        }
        (make,) = self.rng.choices([*weights], [*weights.values()])
        ledger = PASSING if self.chance(0.25) else MAIN
        commands = make(ledger, self.rng.choice(("plain", "accounts", *TABLES)))
        if make in (self.put, self.transaction, self.stream):
            self.sent[ledger] += commands
        return commands

    def chance(self, share):
        return self.rng.random() < share

    def origin(self):
        self.now_us += self.rng.choice((0, 1000, 1000))
        by = self.rng.choice(("tester", "tester", 'Zoë "Z"'))
        return self.stamps.transaction_id(self.now_us), self.now_us, by, self.stamps.salt()

    def last_seq(self, ledger):
        return self.store.ledger(ledger).size - 1

    def table(self, ledger, name):
        return self.store.machine.ledgers[ledger].tables.get(name)

    def table_id(self, ledger, name):
        table = self.table(ledger, name)
        return table.id if table else f"{name}@1"

    def version(self, ledger, name, key):
        table = self.table(ledger, name)
        found = table and table.active and self.store.view(ledger).get(name, key)
        return found.version if found else -1

    def creation(self, ledger):
        commands = [c.CreateLedger(ledger, self.stamps.ledger_id(), *self.origin()[:3], ledger == MAIN)]
        for table in TABLES:
            commands += self.table_creation(ledger, table)
        commands += [
            c.CreateSystemTable(ledger, each, *self.origin()) for each in (CONTEXTS_TABLE, COUNTERS_TABLE)
        ]
        if ledger == MAIN:
            commands.append(
                c.ChangeApprovals(ledger, "signed", (rule("put", 1, [APPROVER]),), None, *self.origin())
            )
        return commands

    def table_creation(self, ledger, table):
        is_once = (ledger, table) == (MAIN, "once")
        create = c.CreateDeclaredTable(ledger, table, *self.origin(), b"", TABLES[table], is_once)
        return [create, *(self.index(ledger, table, each) for each in FIRST_INDEXES.get(table, ()))]

    def index(self, ledger, table, name):
        kind, fields, unique, members = INDEXES[name]
        return kind(ledger, table, name, fields, unique, *self.origin(), **members)

    def new_key(self):
        self.count += 1
        return f"n{self.count:06}" + (self.rng.choice(ODD_KEYS[:-1]) if self.chance(0.03) else "")

    def key(self, ledger):
        odd = self.rng.choice(ODD_KEYS + (LAST_KEYS if ledger == PASSING else ()))
        earlier = f"n{self.rng.randrange(self.count):06}"
        return self.rng.choice((odd, earlier, self.new_key(), *self.rng.sample(KEYS, 5)))

    def operation(self, table, key, op="put", odd_share=0.12):
        rng, payload = self.rng, b""
        if op == "update":
            payload = msgspec.json.encode(rng.choice(CHANGES))
        elif op == "put":
            document = {"id": key, "n": rng.randrange(10**6), "owner": rng.choice(KEYS[:4])}
            document["amount"] = f"{rng.randrange(100)}.50"
            payload = canonicalize(document | (rng.choice(ODD_MEMBERS) if self.chance(odd_share) else {}))
        return c.Operation(op, table, key, payload, self.stamps.salt())

    def write(self, ledger, operations, kind=c.Transact):
        command = kind(ledger, *self.origin()[:3], tuple(operations))
        table = operations[0].table if operations else "plain"
        if self.chance(0.4):
            key = (
                self.rng.choice(("key-", 'é"', "expires-2020-01-01-", "expires-2999-01-01-"))
                + command.tx.hex()
            )
            command = replace(command, idempotency_key=key, request_digest=self.stamps.salt())
        if self.chance(0.5):
            command = replace(
                command, ledger_id=self.store.id_of(ledger), table_ids=(self.table_id(ledger, table),)
            )
        if (
            kind is not c.Updating
            and len(operations) < 10
            and self.chance(0.8 if table == "signed" else 0.03)
        ):
            command = replace(command, signed=tuple(self.signature(ledger, each) for each in operations))
            return c.SignedLoad(*astuple(command)) if kind is c.Load else command
        return command

    def signature(self, ledger, operation):
        if self.chance(0.1):
            return None
        version = self.version(ledger, operation.table, operation.key) + 1
        place = self.store.id_of(ledger).hex(), self.table_id(ledger, operation.table), operation.key
        content = commitment(operation.salt, b"{}" if self.chance(0.1) else operation.payload).hex()
        statement = write_statement(*place, version, operation.op, content, None)
        return c.SignedOperation(
            version, signed_by(statement, [STRANGER if self.chance(0.1) else APPROVER], None)
        )

    def put(self, ledger, table):
        return [self.write(ledger, [self.operation(table, self.key(ledger))])]

    def transaction(self, ledger, table):
        rng, operations, key = self.rng, [], self.key(ledger)
        kind = rng.choice((c.Transact, c.Transact, c.Updating))
        ops = ("put", "put", "put", "delete", *["update"] * (5 if kind is c.Updating else 0))
        for _ in range(rng.choice((0, 1, 1, 1, 2, 2, 2, 3, 6))):
            key = key if self.chance(0.4) else self.key(ledger)
            table = rng.choice((*TABLES, "unknown", CONTEXTS_TABLE)) if self.chance(0.2) else table
            operations.append(self.operation(table, key, rng.choice(ops)))
        command = self.write(ledger, operations, kind)
        if self.chance(0.35):
            conditions = [self.condition(ledger, table, each) for each in (key, self.key(ledger))]
            read_seq = max(0, self.last_seq(ledger) - rng.choice((-1, 0, 0, 3, 40)))
            command = replace(
                command, conditions=tuple(conditions[: rng.choice((1, 1, 2))]), read_seq=read_seq
            )
        if self.chance(0.15):
            places = (
                (CONTEXTS_TABLE, command.tx.hex()),
                (COUNTERS_TABLE, "k0"),
                (CONTEXTS_TABLE, "k0"),
                (table, key),
            )
            command = replace(command, system=(self.operation(*rng.choice(places)),))
        if self.chance(0.1):
            command = replace(command, information=b'{"qldb":{"statements":[]}}')
        return [replace(command, ledger_id=bytes(16)) if self.chance(0.02) else command]

    def history(self, ledger, table):
        """Several revisions of one document, each in its own transaction."""
        key = self.key(ledger)
        ops = "put", *self.rng.choices(("update", "update", "update", "put", "delete"), k=3)
        return [self.revision(ledger, table, key, op) for op in ops]

    def revision(self, ledger, table, key, op):
        return self.write(
            ledger, [self.operation(table, key, op)], c.Updating if op == "update" else c.Transact
        )

    def odd_documents(self, ledger, _):
        tables = ("indexed", "accounts", "orders", "keyed") * 2
        return [self.write(ledger, [self.operation(each, self.key(ledger), odd_share=1)]) for each in tables]

    def deletion(self, _, table):
        """Replace a ledger between writes of one document."""
        before = self.probes(PASSING, table, "k0")
        return [*before, c.DropLedger(PASSING), *before, *self.creation(PASSING), *before]

    def condition(self, ledger, table, key):
        version = max(0, self.version(ledger, table, key))
        low, high = between([], self.rng.choice(KEYS))
        whole = c.Condition(table, None, None, None, "unchanged")
        choices = (
            *(c.Condition(table, key, None, None, kind) for kind in ("absent", "present", "unchanged")),
            *(c.Condition(table, key, None, each, "version") for each in (version, version, 0)),
            *(
                c.Condition(table, key, None, None, "tagged", (tag,))
                for tag in (f"{version}", f"{version}-x")
            ),
            whole,
            replace(whole, prefix=key[:2]),
            replace(whole, low=b"k2", high=b"k5"),
            replace(whole, index="by_owner", low=low, high=high),
        )
        return self.rng.choice(choices)

    def lines(self, ledger, table):
        """Puts of new keys in ascending order, in most cases with one kind of disturbance."""
        rng = self.rng
        count = rng.choice((9, 40, 150) if (ledger, table) == (MAIN, "plain") else (2, 5, 9, 20))
        odd_share = rng.choice((0, 0.2))
        lines = [self.operation(table, self.new_key(), "put", odd_share) for _ in range(count)]
        at = rng.randrange(count)
        match rng.randrange(7):
            case 0:
                rng.shuffle(lines)
            case 1:
                lines.insert(
                    at + 1, self.operation(table, lines[at].key, rng.choice(("put", "put", "delete")))
                )
            case 2:
                lines[at] = self.operation(
                    rng.choice([*TABLES]), lines[at].key, rng.choice(("put", "delete"))
                )
            case 3 | 4:
                for at in rng.sample(range(count), count // 2):
                    lines[at] = self.operation(table, self.key(ledger), rng.choice(("put", "put", "delete")))
        return lines

    def load(self, ledger, table):
        lines = self.lines(ledger, table)
        commands = [self.write(ledger, lines, self.rng.choice((c.Load, c.Load, c.Transact)))]
        if self.chance(0.5):  # The next load begins with a key that was just written, often the greatest.
            first = self.rng.choice((max(each.key for each in lines), self.rng.choice(lines).key))
            more = [self.operation(table, first), *self.lines(ledger, table)[:20]]
            commands.append(self.write(ledger, more, c.Load))
        return commands

    def stream(self, ledger, table):
        """The next part of a stream, or a part that overlaps, leaves a gap, or comes late."""
        name, lines = f"stream-{self.table_id(ledger, table)}", self.lines(ledger, table)
        first_line, before, after = self.parts.get((ledger, name), (1, [], b""))

        def part(operations, *place):
            command = self.write(ledger, operations, c.Load)
            return replace(command, idempotency_key=name, request_digest=b"d", stream=c.StreamPart(*place))

        end = first_line + len(lines)
        match self.rng.randrange(6):
            case 0:
                commands = [part(before + lines, first_line - len(before))]
            case 1:
                commands = [part(lines, first_line, bytes(16))]
            case 2:
                commands = [part(lines[:1], end - 1), part(lines[:-1], first_line)]
            case _:
                commands = [part(lines, first_line, after if self.chance(0.5) else b"")]
        self.parts[ledger, name] = end, lines[-3:], commands[-1].tx
        return commands

    def earlier(self, ledger, table):
        recent = self.sent[ledger][-self.rng.choice((1, 5, 1000)) :]
        return self.rng.choice(recent or self.put(ledger, table))

    def repetition(self, ledger, table):
        command = replace(self.earlier(ledger, table), tx=self.origin()[0])
        return [replace(command, request_digest=b"other") if self.chance(0.3) else command]

    def with_id_of_block(self, ledger, back):
        block = self.store.journal(ledger).block(max(0, self.last_seq(ledger) - back))
        return replace(self.put(ledger, "plain")[0], tx=bytes.fromhex(parse_header(block.header).tx))

    def other_id(self, ledger, table):
        """Writes whose ids are used, old or ahead."""
        if not self.store.required_version:  # A used id would be committed again.
            return []
        if self.chance(0.3):
            return [self.with_id_of_block(ledger, self.rng.choice((0, self.rng.randrange(300))))]
        ids = [self.stamps.transaction_id(self.now_us + step_us) for step_us in (-(10**9), -5000, 300_000)]
        ids += [self.earlier(ledger, table).tx] * 3 + [bytes(16)]
        tx = self.rng.choice(ids + ([b"\xff" * 16] if ledger == PASSING else []))
        return [replace(self.put(ledger, table)[0], tx=tx) for _ in range(self.rng.choice((1, 2)))]

    def erasure(self, ledger, table):
        key, versions = self.key(ledger), self.rng.choice((None, None, (0,), (1, 2)))

        def perhaps(op):
            return [self.revision(ledger, table, key, op)] if self.chance(0.5) else []

        before = perhaps("put")
        erase = c.Erase(ledger, table, key, versions, "asked", *self.origin()[:3], ignores_deletions=True)
        return [*before, erase, *perhaps(self.rng.choice(("put", "delete", "update")))]

    def change_between_writes(self, ledger, table):
        """Changes of rules, each between writes of one document in the same entry."""
        rng, key = self.rng, self.rng.choice(KEYS)
        table = "changing" if ledger == MAIN else table
        drop = c.DropTable(ledger, table, *self.origin())
        match rng.randrange(8):
            case 0:
                changes = [drop, *self.table_creation(ledger, table)]
            case 1:
                table = "changing"
                undrop = c.UndropTable(ledger, table, self.table_id(ledger, table), *self.origin())
                changes = [replace(drop, table=table), undrop, *self.table_creation(ledger, table)]
            case 2:
                changes = [self.index(ledger, table, rng.choice([*INDEXES]))]
            case 3:
                name = rng.choice([*INDEXES])
                changes = [self.index(ledger, table, name), c.DropIndex(ledger, table, name, *self.origin())]
            case 4:
                usage = self.store.usage(ledger)
                size_bytes = usage.content_size_bytes + usage.blocks_size_bytes
                changes = [
                    c.SetLedger(ledger, None, b"", each) for each in (size_bytes + rng.randrange(3000), 1, 0)
                ]
            case 5:
                changes = [c.DropLedger(MAIN), c.ForgetRequests(ledger, 0, self.last_seq(ledger))]
            case _:
                return self.new_rules(ledger, key)
        commands = self.probes(ledger, table, key)
        for change in changes:
            commands += [change, *self.probes(ledger, table, key)]
        return commands

    def probes(self, ledger, table, key):
        operations = self.operation(table, key), self.operation(table, self.new_key(), odd_share=0.7)
        return [c.Transact(ledger, *self.origin()[:3], (each,)) for each in operations]

    def new_rules(self, ledger, key):
        """Give a new table rules after its first write, and remove them again."""
        table, target = f"t{self.new_key()[:7]}", f"r{self.count}"

        def write(name, document=None):
            op, payload = ("delete", b"") if document is None else ("put", canonicalize(document))
            operation = c.Operation(op, name, key, payload, self.stamps.salt())
            return c.Transact(ledger, *self.origin()[:3], (operation,))

        def declare(wanted, replaced):
            return c.DeclareTable(ledger, table, *self.origin(), b"", "", wanted, is_once, replaced, None)

        def writes():
            return [write(target), write(table, {"n": 2, "owner": "nobody"}), write(table, {"n": "x"})]

        referring = Declaration((_OWNER,), references=(Reference("owned", (("owner",),), target),))
        declaration = self.rng.choice((CHECKED, referring))
        is_once = ledger == MAIN and self.chance(0.3)
        return [
            *(c.CreateTable(ledger, each, *self.origin()) for each in (table, target)),
            write(target, {}),
            write(table, {"n": 1, "owner": key}),
            declare(declaration, None),
            *writes(),
            declare(None, declaration),
            *writes(),
        ]

    def index_building(self, ledger, _):
        tables = filter(None, (self.table(ledger, name) for name in TABLES))
        return [
            c.BuildIndex(ledger, table.name, index.definition.created_seq)
            for table in tables
            for index in table.indexes.values()
            if index.progress.state != "ready"
        ]

    def seal(self, *_):
        return seals(self.store.machine, self.stamps)

    def simulated(self, *_):
        """A request to other ledgers, which have holds, retentions, approvals and moves."""
        return self.workload.request()(self.stamps)

    def some_malformed(self, *_):
        taken, self.malformed = self.malformed[:4], self.malformed[4:]
        return taken


def kinds_of(command, outcome):
    if isinstance(outcome, Refused):
        yield outcome.reason
        if broken := getattr(outcome, "rule", ""):
            yield f"rule:{broken}"
        return
    yield type(command).__name__
    if isinstance(command, c.Transact) and isinstance(outcome, Committed):
        yield from (each for each in ("signed", "system", "stream", "conditions") if getattr(command, each))
        left_out = "repeated", "duplicates", "overtaken", "missing", "forbidden"
        yield from (each for each in left_out if getattr(outcome, each))
        if len(outcome.versions) == len(command.operations):
            yield from {f"{each.op}:{each.table}" for each in command.operations if each.table in TABLES}
