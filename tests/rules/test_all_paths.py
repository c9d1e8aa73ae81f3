"""Apply, import, snapshot and verifier decide every case alike."""

import json
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import astuple, replace

from stele.format.attachment import FileKeys, owner_part
from stele.rules import holds
from stele.rules.declaration import Check, Condition, Declaration, Field, Reference
from stele.rules.erasure import DAY_US
from stele.rules.sql import Sql, SqlColumn
from stele.rules.system import ATTACHMENTS_TABLE, CONTEXTS_TABLE
from stele.verify.chain import Chain
from stele.verify.errors import Malformed, Unapproved
from stele.verify.saved_chain import mark, restored, saved
from storage import limits
from storage.commands import (
    AlterTable,
    ConcealHold,
    CreateDeclaredTable,
    CreateLedger,
    CreateSqlTable,
    CreateSystemTable,
    Erase,
    Import,
    PlaceHold,
    PlaceHoldById,
    ReleaseHold,
    RequireVersion,
    SetRetention,
    SignedRelease,
)
from storage.errors import ClockBehind, RulesViolated
from storage.versions.command_versions import LATEST_VERSION, SHARED_RULES_VERSION
from tests.storage.apply.signing import rule, set_rules, signed_operation, write
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.index.replica import Replica
from tests.storage.snapshot.test_protected import (
    ADA,
    BEN,
    drop_table,
    erase,
    hold,
    hold_simply,
    install,
    leader_of,
    stamps,
)


def entry_of(driver):
    return driver.store.machine.ledgers[LEDGER].tables["cars"].entry


def retain(keep_days, erase_after_days=None):
    return lambda d: d.one(SetRetention(LEDGER, "cars", keep_days, erase_after_days, *stamps(d)))


def require(*operations, by=()):
    def step(driver):
        rules, present = [rule(each, 1, [ADA]) for each in operations], entry_of(driver).approvals
        return set_rules(driver, *rules, keys=by, since=present and present.since)

    return step


def put(*keys):
    def step(driver):
        operation = driver.put("cars", "b", {})
        return write(driver, operation, signed_operation(driver, operation, keys, 0) if keys else None)

    return step


def erase_after(days):
    def step(driver):
        driver.now += days * DAY_US
        return erase(driver)

    return step


def place(key, prefix=None):
    return lambda d: d.one(PlaceHold(LEDGER, "cars", key, prefix, "case", (), 0, *stamps(d)))


def hold_on(table_id):
    return lambda d: d.one(
        PlaceHoldById(LEDGER, "cars", None, None, "case", (), 0, *stamps(d), table_id=table_id)
    )


def release(driver, kind=SignedRelease):
    return driver.one(kind(LEDGER, "cars", entry_of(driver).holds[0].id, (), *stamps(driver)))


def create(driver):
    return driver.one(driver.create_table("cars"))


def index(driver):
    return driver.one(driver.create_index("cars", "by_n", "n"))


AT_LEAST_0 = Check(
    "n_check", Condition(">=", (Condition("field", path=("n",)), Condition("number", value="0")))
)
DECLARED = Declaration(
    (Field("INT", "n", True), Field("DECIMAL", "price", precision=5, scale=2)), (AT_LEAST_0,), True
)


def declare(declaration=DECLARED, **settings):
    return lambda d: d.one(d.declare("cars", declaration, **settings))


def store(key, **document):
    return lambda d: d.one(d.transact(d.put("cars", key, document)))


def store_twice(driver):
    return driver.one(driver.transact(driver.put("cars", "b", {}), driver.put("cars", "b", {})))


def delete(driver):
    return driver.one(driver.transact(driver.delete("cars", "a")))


def concealed(key, prefix=None):
    return lambda d: d.one(
        PlaceHold(LEDGER, "cars", key, prefix, "case", (), 0, *stamps(d), terms_salt=d.random_bytes(32))
    )


def convert(driver):
    plain = entry_of(driver).holds[0].id
    return driver.one(ConcealHold(LEDGER, "cars", plain, *stamps(driver), terms_salt=driver.random_bytes(32)))


def system(table, *keys, put=(), delete=()):
    """Write system documents, in one block with revisions of cars."""

    def step(d):
        if table not in d.store.machine.ledgers[LEDGER].tables:
            committed(d.one(CreateSystemTable(*astuple(d.create_table(table)))))
        own = [*(d.put("cars", key, {}) for key in put), *(d.delete("cars", key) for key in delete)]
        return d.one(replace(d.transact(*own), system=tuple(d.put(table, key, {}) for key in keys)))

    return step


def erasure(table, key, versions=None, *, after_days=0):
    def step(driver):
        driver.now += after_days * DAY_US
        return driver.one(Erase(LEDGER, table, key, versions, "asked", *stamps(driver)[:3]))

    return step


FILE = FileKeys(owner_part(1, "a"), "ab" * 16)
UPLOAD = system(ATTACHMENTS_TABLE, FILE.record, FILE.chunk(0))
ATTACHED = [UPLOAD, system(ATTACHMENTS_TABLE, FILE.manifest, put="a")]
ERASE_CHUNK = erasure(ATTACHMENTS_TABLE, FILE.chunk(0))
CONTEXT, ERASE_CONTEXT = system(CONTEXTS_TABLE, "tx", put="ab"), erasure(CONTEXTS_TABLE, "tx")
ONCE = declare(None, write_once=True)
GUARDED = [retain(0, 100), require("erase")]
PARENT = Reference("parent_fkey", (("parent",),), "cars")
CHILDREN = Declaration((Field("STRING", "parent"),), references=(PARENT,))
KEYED = declare(Declaration((Field("STRING", "id", True),), primary_key=("id",)))


def refer(driver):
    checked_seq = driver.store.view(LEDGER).seq
    return driver.one(replace(driver.declare("cars", CHILDREN), checked_seq=checked_seq))


def create_referrer(driver):
    return driver.one(CreateDeclaredTable(*astuple(driver.create_table("parts")), CHILDREN, False))


def store_child_first(driver):
    return driver.one(driver.transact(driver.put("cars", "b", {"parent": "c"}), driver.put("cars", "c", {})))


def label(**members):
    def step(driver):
        entry = entry_of(driver)
        kept = driver.declare("cars", entry.declaration, write_once=entry.write_once_seq is not None)
        return driver.one(AlterTable(*astuple(kept), Sql(**members), entry.sql))

    return step


def create_labelled(name):
    return lambda d: d.one(CreateSqlTable(*astuple(d.create_table("parts")), None, False, Sql(label=name)))


CASES = {
    "label": ([], label(label="autos"), None),
    "label of a held table": ([hold], label(label="autos"), "retained"),
    "label of a retained table": ([retain(30)], label(label="autos"), "retained"),
    "label of a write-once column": (
        [declare(write_once=True)],
        label(columns=(SqlColumn("n", "m"),)),
        "retained",
    ),
    "label like a protected name": ([retain(30)], create_labelled("CARS"), "retained"),
    "label of a dropped write-once table": ([ONCE, drop_table], create_labelled("cars"), "retained"),
    "label that is taken": ([], create_labelled("cars"), "rule-refused"),
    "reserved label": ([], label(label=CONTEXTS_TABLE), "rule-refused"),
    "derived key": ([KEYED], store("a%2Fb", id="a/b"), None),
    "wrong key": ([KEYED], store("b", id="c"), "constraint-violation"),
    "reference": ([refer], store("b", parent="a"), None),
    "reference to a later put": ([refer], store_child_first, None),
    "reference to erased content": ([refer, erase], store("b", parent="a"), None),
    "dangling reference": ([refer], store("b", parent="c"), "constraint-violation"),
    "reference to a deleted key": ([delete, refer], store("b", parent="a"), "constraint-violation"),
    "referenced delete": ([create_referrer], delete, "constraint-violation"),
    "referenced drop": ([create_referrer], drop_table, "rule-refused"),
    "referenced table gets a key": ([create_referrer], KEYED, "rule-refused"),
    "reference to a dropped table": ([drop_table], create_referrer, "rule-refused"),
    "later expiry": (GUARDED, retain(0, 200), None),
    "sooner expiry": (GUARDED, retain(0, 1), "approval-required"),
    "new rule": (GUARDED, require("erase", "put"), "approval-required"),
    "signed new rule": (GUARDED, require("erase", "put", by=[ADA]), None),
    "removed rule": (GUARDED, require(by=[BEN]), "approval-required"),
    "longer retention": ([retain(30)], retain(31), None),
    "shorter retention": ([retain(30)], retain(29), "rule-refused"),
    "expiry within keep_days": ([], retain(30, 29), "rule-refused"),
    "drop": ([retain(30), index], drop_table, None),
    "drop with rules": (GUARDED, drop_table, "approval-required"),
    "drop on hold": ([hold], drop_table, "held"),
    "replace": ([drop_table], create, None),
    "replace without a drop": ([], create, "table-exists"),
    "replace on hold": ([drop_table, hold], create, "held"),
    "index twice": ([index], index, "index-exists"),
    "hold on key and prefix": ([], place("a", "b"), "rule-refused"),
    "hold on a former table": ([drop_table, create], hold_on("cars@1"), None),
    "release": ([hold_simply], release, None),
    "approved put": ([require("put")], put(ADA), None),
    "unsigned put": ([require("put")], put(), "approval-required"),
    "put by another": ([require("put")], put(BEN), "approval-required"),
    "erasure within keep_days": ([retain(30)], erase_after(29), "retained"),
    "erasure after keep_days": ([retain(30)], erase_after(30), None),
    "erasure on hold": ([hold], erase, "held"),
    "erasure beside a hold": ([place("b")], erase, None),
    "unapproved erasure": ([require("erase")], erase, "approval-required"),
    "erasure before expiry": (GUARDED, erase_after(99), "approval-required"),
    "erasure after expiry": (GUARDED, erase_after(100), None),
    "declaration": ([], declare(), None),
    "removed declaration": ([declare()], declare(None), None),
    "declared put": ([declare()], store("b", n=0, price="9.50"), None),
    "wrong type": ([declare()], store("b", n="1"), "constraint-violation"),
    "unconverted decimal": ([declare()], store("b", n=1, price=9.5), "constraint-violation"),
    "missing field": ([declare()], store("b"), "constraint-violation"),
    "undeclared field": ([declare()], store("b", n=1, m=1), "constraint-violation"),
    "failed check": ([declare()], store("b", n=-1), "constraint-violation"),
    "first write": ([ONCE], store("b"), None),
    "second write": ([ONCE], store("a"), "write-once"),
    "two first writes": ([ONCE], store_twice, "write-once"),
    "write-once delete": ([ONCE], delete, "write-once"),
    "write after a delete": ([delete, ONCE], store("a"), "write-once"),
    "write-once erasure": ([ONCE], erase, None),
    "write after an erasure": ([ONCE, erase], store("a"), "write-once"),
    "write-once switched off": ([ONCE], declare(None), "write-once"),
    "write-once drop": ([ONCE], drop_table, None),
    "write-once name": ([ONCE, drop_table], create, "write-once"),
    "concealed hold": ([], concealed("a"), None),
    "concealed hold on key and prefix": ([], concealed("a", "b"), "rule-refused"),
    "erasure on a concealed hold": ([concealed(None, "a")], erase, "held"),
    "erasure beside a concealed hold": ([concealed("b")], erase, None),
    "drop on a concealed hold": ([concealed("b")], drop_table, "held"),
    "conversion of a signed hold": ([hold], convert, None),
    "erasure after a conversion": ([hold, convert], erase, "held"),
    "context": ([CONTEXT, concealed("c")], ERASE_CONTEXT, None),
    "context twice": ([CONTEXT], CONTEXT, "write-once"),
    "context on hold": ([CONTEXT, concealed("b")], ERASE_CONTEXT, "held"),
    "context after a release": ([CONTEXT, concealed("b"), release], ERASE_CONTEXT, None),
    "context of an erased revision": ([CONTEXT, erase, concealed("a")], ERASE_CONTEXT, None),
    "context of a held delete": (
        [system(CONTEXTS_TABLE, "tx", delete="a"), concealed("a")],
        ERASE_CONTEXT,
        "held",
    ),
    "context after keep_days": ([CONTEXT, retain(30)], erasure(CONTEXTS_TABLE, "tx", after_days=30), None),
    "chunk twice": ([UPLOAD], UPLOAD, "write-once"),
    "chunk of an upload": ([UPLOAD], ERASE_CHUNK, "retained"),
    "chunk of an ended upload": ([UPLOAD, erasure(ATTACHMENTS_TABLE, FILE.record)], ERASE_CHUNK, None),
    "chunk of a file": (ATTACHED, ERASE_CHUNK, "retained"),
    "record of a file": (ATTACHED, erasure(ATTACHMENTS_TABLE, FILE.record), "retained"),
    "manifest of a file": (ATTACHED, erasure(ATTACHMENTS_TABLE, FILE.manifest), "retained"),
    "chunk after another version": ([*ATTACHED, erasure("cars", "a", (0,))], ERASE_CHUNK, "retained"),
    "chunk after its version": ([*ATTACHED, erasure("cars", "a", (1,))], ERASE_CHUNK, None),
}
"""Earlier steps, the step in question, and the reason for which apply refuses it."""

CHECKS = (
    "catalogue.check_change",
    "catalogue.check_release",
    "catalogue.check_concealed",
    "transact._system_refusal",
    "signature_checks.check_write",
    "declaration_checks.check_revision",
    "erasure.contents_kept",
    "erasure.erasure_refusal",
)


def prepared(folder, steps, act, version=LATEST_VERSION):
    """A node before the step in question, and one that has taken it without checks."""
    honest = Driver(folder / "honest")
    honest.one(RequireVersion(version))
    honest.create("cars")
    committed(honest.one(honest.transact(honest.put("cars", "a", {"n": 1}))))
    for step in steps:
        committed(step(honest))
    lax = leader_of(honest, folder)
    with pytest.MonkeyPatch.context() as patch:
        for name in CHECKS:
            patch.setattr(f"storage.apply.{name}", lambda *_, **__: None)
        for name in ("check_delete", "check_entry", "referring"):
            patch.setattr(f"stele.rules.references.References.{name}", lambda *_, **__: None)
        patch.setattr("storage.apply.catalogue.is_former", lambda *_: True)
        committed(act(lax))
    return honest, lax


def blocks_of(driver):
    source = SimpleNamespace(disk=driver.store.engine, state=driver.store.machine.ledgers[LEDGER])
    return tuple(Replica.exported(source, seq) for seq in range(source.state.size))


def line_of(block):
    revisions = [
        {"leaf": json.loads(each.leaf)}
        | (
            {"erased": each.erased_by}
            if each.erased_by
            else {"salt": each.salt.hex()} | ({"data": json.loads(each.payload)} if each.payload else {})
        )
        for each in block.revisions
    ]
    return json.dumps(
        {"header": json.loads(block.header), "info": json.loads(block.information), "revisions": revisions}
    ).encode()


def check_import_and_verifier(folder, source, *, is_valid):
    *earlier, last = blocks_of(source)
    target, chain = Driver(folder / "target"), Chain(source.store.id_of(LEDGER).hex(), LEDGER)
    with closing(target.store):
        target.one(RequireVersion(LATEST_VERSION))
        committed(target.one(Import(LEDGER, tuple(earlier))))
        (committed if is_valid else refused)(target.one(Import(LEDGER, (last,))))
    for block in earlier:
        chain.append(line_of(block))
    with nullcontext() if is_valid else pytest.raises((Unapproved, Malformed)):
        chain.append(line_of(last))
    return chain


@pytest.mark.system
@pytest.mark.parametrize("case", CASES)
def test_all_paths_agree(tmp_path, case):
    steps, act, reason = CASES[case]
    honest, lax = prepared(tmp_path, steps, act)
    check_import_and_verifier(tmp_path, lax, is_valid=reason is None)
    check_snapshot_and_apply(honest, lax, act, reason)


def check_snapshot_and_apply(honest, lax, act, reason):
    def check_time(at_us):
        if at_us > lax.now:
            raise ClockBehind

    honest.store.machine.check_time = check_time
    with nullcontext() if reason is None else pytest.raises((RulesViolated, ClockBehind)):
        install(lax, honest)
    assert getattr(act(honest), "reason", None) == reason


@pytest.mark.system
@pytest.mark.parametrize(
    ("steps", "act"),
    [
        *(CASES[each][:2] for each in ("sooner expiry", "new rule", "erasure within keep_days")),
        ([], hold_on("cars@2")),
    ],
)
def test_what_older_replicas_import_is_imported_and_stops_no_follower(tmp_path, steps, act):
    _, lax = prepared(tmp_path, steps, act)
    check_import_and_verifier(tmp_path, lax, is_valid=False)
    follower = Driver(tmp_path / "old" / "follower")
    follower.one(RequireVersion(SHARED_RULES_VERSION - 1))
    follower.one(CreateLedger("other", b"o" * 16, b"t" * 16, follower.tick(), "tester", True))
    leader = leader_of(follower, tmp_path / "old")
    committed(leader.one(Import(LEDGER, blocks_of(lax), finish=True, copy_nonce=b"n")))
    leader.one(RequireVersion(LATEST_VERSION))
    install(leader, follower)


def test_a_release_without_recorded_signatures_is_imported_and_counted(tmp_path):
    _, old = prepared(tmp_path, [hold], lambda driver: release(driver, ReleaseHold), version=4)
    assert check_import_and_verifier(tmp_path, old, is_valid=True).approvals.unsigned_releases == 1


def test_a_dropped_table_keeps_its_name_during_its_retention(tmp_path):
    _, driver = prepared(tmp_path, [retain(30)], drop_table)
    for name in ("cars", "CARS"):
        command = driver.create_table(name)
        assert driver.store.name_refusal(command, driver.now + 29 * DAY_US).reason == "retained"
        assert driver.store.name_refusal(command, driver.now + 30 * DAY_US) is None


@pytest.mark.parametrize(("keep", "reason"), [(place("b"), "held"), (retain(30), "retained")])
@pytest.mark.parametrize("version", [SHARED_RULES_VERSION, LATEST_VERSION])
def test_a_kept_context_that_an_older_version_has_erased_is_counted(tmp_path, keep, reason, version):
    honest, lax = prepared(tmp_path, [CONTEXT, keep], ERASE_CONTEXT, version)
    assert check_import_and_verifier(tmp_path, lax, is_valid=True).lifetimes.unkept_contexts == 1
    check_snapshot_and_apply(honest, lax, ERASE_CONTEXT, reason if version == LATEST_VERSION else None)


@pytest.mark.parametrize("name", [CONTEXTS_TABLE, ATTACHMENTS_TABLE, CONTEXTS_TABLE.upper()])
def test_a_reserved_name_is_refused_unless_an_older_version_has_given_it(tmp_path, name):
    honest, old = prepared(tmp_path, [], lambda d: d.one(d.create_table(name)), SHARED_RULES_VERSION)
    for driver in (honest, old):
        driver.one(RequireVersion(LATEST_VERSION))
    assert honest.one(honest.create_table(name)).reason == "rule-refused"
    for _ in range(2):
        committed(old.one(old.transact(old.put("cars", "a", {}), old.put(name, FILE.manifest, {}))))
    committed(concealed("a")(old))
    committed(erasure(name, FILE.manifest)(old))
    check_import_and_verifier(tmp_path, old, is_valid=True)


@pytest.mark.parametrize("patched", [("opening_of",), ("opening_of", "conceal")])
def test_a_conversion_cannot_narrow_a_hold(tmp_path, patched):
    def narrow(driver):
        with pytest.MonkeyPatch.context() as patch:
            for name in patched:
                real = getattr(holds, name)
                patch.setattr(
                    f"storage.apply.catalogue.{name}",
                    lambda hold, *rest, f=real: f(replace(hold, key="z", prefix=None), *rest),
                )
            return convert(driver)

    honest, lax = prepared(tmp_path, [hold], narrow)
    blocks, chain = blocks_of(lax), Chain(lax.store.id_of(LEDGER).hex(), LEDGER)
    refused(Driver(tmp_path / "target").one(Import(LEDGER, blocks)))
    with pytest.raises(Malformed):
        list(map(chain.append, map(line_of, blocks)))
    check_snapshot_and_apply(honest, lax, narrow, "malformed")


def test_a_conversion_needs_no_free_place_and_keeps_the_signatures_required(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "HOLDS_PER_TABLE_MAX", 1)
    monkeypatch.setattr(limits, "HOLDS_RESERVED", 0)
    honest, converted = prepared(tmp_path, [hold], convert)
    (before,), (after,) = (each.store.table_rules(LEDGER, "cars").holds for each in (honest, converted))
    assert replace(after, id=before.id) == before != after
    assert check_import_and_verifier(tmp_path, converted, is_valid=True).approvals.unsigned_releases == 0
    assert release(converted).reason == "rule-refused"
    assert convert(converted).reason == "hold-unknown"


@pytest.mark.parametrize(
    "case", ["erasure on a concealed hold", "context on hold", "chunk of a file", "chunk after its version"]
)
def test_a_resumed_audit_decides_alike(tmp_path, case):
    steps, act, reason = CASES[case]
    _, lax = prepared(tmp_path, [*steps, lambda d: d.one(d.seal())], act)
    *earlier, seal, last = map(line_of, blocks_of(lax))
    chain = Chain(lax.store.id_of(LEDGER).hex(), LEDGER)
    list(map(chain.append, earlier))
    marked = mark(chain, 0, bytes(32))
    chain.append(seal)
    chain, _ = restored(saved(chain, marked), chain.ledger, LEDGER)
    chain.append(seal)
    with nullcontext() if reason is None else pytest.raises(Unapproved):
        chain.append(last)
