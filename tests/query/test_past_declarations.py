"""The declarations by which statements bind the sources of the past."""

from types import SimpleNamespace

from node.access.roles import Grant, Principal
from node.query.reading import entry_of
from node.service.statement_reads import StatementReads
from stele.query.plan.past import USER_TABLES, History, Moment, Snapshot
from stele.query.syntax.declarations import parse_declaration
from storage.errors import BlockUnknown
from tests.query.readers import ReaderOf
from tests.query.test_transactions import _CALL, _done
from tests.storage.index.replica import LEDGER, TABLE, Replica


def declared(replica, past, *, seq=None, sender=_CALL):
    def view(_, seq):
        if seq >= replica.state.size:
            raise BlockUnknown(seq, replica.state.size)
        return replica.view(seq)

    views = SimpleNamespace(store=SimpleNamespace(view=view))
    reads = StatementReads(sender, views, replica.view() if seq is None else replica.view(seq))
    entry = entry_of(past, ReaderOf(lambda wanted: _done(reads.page(wanted))), by_label=False)
    return entry and entry.declaration


def declare(replica, *definitions):
    replica.apply(replica.declare(*parse_declaration(definitions).fields))
    return replica.state.size - 1


def test_a_snapshot_has_the_declaration_of_its_block():
    replica = Replica(0)
    first, second = declare(replica, "a INT"), declare(replica, "a STRING")
    found = [declared(replica, Snapshot(TABLE, Moment(seq))) for seq in (0, first - 1, first, second, 99)]
    assert found == [None, None, parse_declaration(["a INT"]), parse_declaration(["a STRING"]), None]
    for table in ("unknown", USER_TABLES):
        assert declared(replica, Snapshot(table, Moment(first))) is declared(replica, History(table)) is None


def test_a_history_has_the_fields_that_never_had_another_type():
    replica = Replica(0)
    assert declared(replica, History(TABLE)) is None
    first = declare(
        replica, "a DECIMAL(9, 3)", "b INT", "gone INT", "c ARRAY<DECIMAL(5, 1)>", "o OBJECT<x INT>"
    )
    declare(replica, "b STRING")
    declare(
        replica, "a DECIMAL(5, 1) NOT NULL", "b INT", "c ARRAY<DECIMAL(5, 2)>", "o OBJECT<x DATE>", "d DATE"
    )
    wanted = parse_declaration(["a DECIMAL(38, 3)", "c ARRAY<DECIMAL(38, 2)>", "d DATE"])
    assert declared(replica, History(TABLE)) == wanted
    replica.restart()
    assert declared(replica, History(TABLE)) == wanted
    assert len(declared(replica, History(TABLE), seq=first).fields) == 5


def test_only_a_reader_learns_a_declaration():
    replica = Replica(0)
    seq = declare(replica, "a INT")
    reader = SimpleNamespace(principal=Principal("ann", (Grant("reader", LEDGER, TABLE),)))
    for past in (Snapshot(TABLE, Moment(seq)), History(TABLE)):
        assert declared(replica, past, sender=reader) == parse_declaration(["a INT"])
        for grant in (Grant("writer", LEDGER, TABLE), Grant("reader", LEDGER, "other")):
            assert (
                declared(replica, past, sender=SimpleNamespace(principal=Principal("bob", (grant,)))) is None
            )
    assert declared(replica, History("unknown"), sender=reader) is None
