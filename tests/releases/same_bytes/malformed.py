"""Commands for each refusal of storage/apply/well_formed.py."""

from msgspec.structs import astuple, replace

from stele.format.names import OWN_LEDGERS
from storage import commands as c

KEYS = ("", ".", "..", "a/b", "a\0", "a\n", "\x1f", "\x7f", "k" * 513, "é" * 257)
PAYLOADS = (b"", b"[]", b"1", b"{", b"{}{}", b"{},{}", b'{"a":}', b'{"a":"\xff"}')
CHANGES = (b"{}", b"{", b'{"add":[[["n"],"x"]]}', b'{"remove":[["n"],["n"]]}', b'{"other":1}')
FAULTS = (
    *({"key": each} for each in KEYS),
    *({"payload": each} for each in PAYLOADS),
    *({"table": each} for each in ("", "plain@1", "-a", "$tables", "ä", "t" * 300)),
    *({"salt": bytes(size_bytes)} for size_bytes in (0, 31, 33)),
    {"op": "delete"},
    {"op": "update", "payload": b'{"remove":[["n"]]}'},
)


def malformed_commands(rng, ledger, origin, signed):
    """Yield the commands. `origin()` returns an id, a time, a writer and a salt."""
    put = c.Operation("put", "plain", "k0", b"{}", bytes(32))

    def write(*operations, kind=c.Transact, **members):
        return kind(ledger, *origin()[:3], operations, **members)

    for fault in FAULTS:
        wrong = replace(put, **fault)
        yield write(wrong)
        yield write(*rng.sample([put, put, wrong], 3), kind=rng.choice((c.Transact, c.Load)))
        yield write(wrong, replace(put, **rng.choice(FAULTS)))  # The order of the checks decides the text.
        yield write(put, system=(wrong,))
    # These are valid if they are joined.
    yield write(replace(put, salt=bytes(31)), replace(put, salt=bytes(33)))
    yield write(replace(put, payload=b'{"a":[{}'), replace(put, payload=b"{}]}"))
    for change in CHANGES:
        yield write(replace(put, op="update", payload=change), kind=c.Updating)
    yield write(put, kind=c.Updating, stream=c.StreamPart(1))
    yield write(put, kind=c.Updating, signed=(signed,))
    yield write(put, stream=c.StreamPart(1), signed=(signed,))
    yield write(put, kind=c.Load, system=(put,))
    yield write(put, system=(put, put))
    table = c.CreateTable(ledger, "other", *origin())
    erase = c.Erase(ledger, "plain", "k0", None, "asked", *origin()[:3])
    create = c.CreateLedger("other", bytes(16), *origin()[:3], False)
    seal = c.Seal(ledger, bytes(16), *origin()[:3], 0, bytes(32))
    for each in (write(put), table, erase, create, seal, c.CorrectTime(ledger, b"", "admin", "clock")):
        yield from (replace(each, tx=bytes(size_bytes)) for size_bytes in (0, 15, 17))
    yield replace(table, table="a@1")
    yield replace(table, salt=b"")
    yield replace(erase, key="..")
    yield replace(create, id=b"")
    yield replace(create, ledger="a b")
    yield replace(write(put, kind=c.Load), ledger=min(OWN_LEDGERS))
    yield c.CreateSystemTable(*astuple(table))
    yield c.ConcealHold(ledger, "plain", 1, *origin())
    index = c.CreateIndex(ledger, "other", "by_n", ("n",), True, *origin())
    for count in (1, 17):
        yield c.UndropWithIndexes(ledger, "plain", "plain@1", *origin(), indexes=(index,) * count)
    for wanted in (replace(erase, ledger="other"), write(put, put), replace(erase, key="")):
        yield c.RequestApproval(ledger, wanted, 0)
    yield c.Replay(ledger, 0, (c.ReplayedTransaction(b"", 0, b"{}"),))
    yield c.Import("a b", ())
    yield c.DropLedger("a b")
    yield c.CloseTime(ledger, 1 << 62)
    yield c.BuildIndex(ledger, "a b", 1)
