"""Good, forged and mutated range proofs, for the verifiers in Python and TypeScript."""

import random
from functools import cache

from stele.format.index_keys import equal
from stele.format.signed_write import Approvals
from stele.rules.declaration import Declaration, Field
from stele.verify import ProofVerifier, RangeRequest, RangeVerifier, shape
from tests.storage.apply.signing import rule, signers
from tests.verify import claims
from tests.verify.journal import LEDGER, VERIFIER, Journal
from tests.verify.prover import joined
from tests.verify.range_prover import IndexedJournal, copied, request_of

ALL = b"", b""
BOB, EVE = equal(["bob"]), equal(["eve"])
"""Bob's postings fill several buckets. Eve's three are in the middle of one."""


def verdict(case, required=()):
    """What the Python verifier makes of a case. Raises VerificationError."""
    index = ProofVerifier(VERIFIER, LEDGER.hex(), signers=required).index(case.head, case.table, case.index)
    verifier = RangeVerifier(index, shape.convert(case.request, RangeRequest, "request"))
    rows = [[row.key, row.data] for node in case.nodes for row in verifier.take(node)]
    verifier.finish()
    totals = [[each.entries, str(each.units)] for each in verifier.totals]
    return {"rows": rows, "totals": totals, "erased": index.erased}


def postings(accounts, seed=1):
    draw = random.Random(seed)
    return {
        f"p{number}": {
            "account": account,
            "day": f"2026-{draw.randint(1, 12):02}-{draw.randint(1, 28):02}",
            "amount": f"{draw.choice((-1, 1)) * draw.randint(1, 999)}.{draw.randrange(100):02}",
        }
        for number, account in enumerate(accounts)
    }


def with_postings(documents=None, journal=None, **options):
    made = IndexedJournal(journal, **options)
    made.create("postings")
    made.index("postings", "by_account", ("account", "day"), "amount")
    made.put("postings", postings(["eva", "eve", "eve", "evi"]) if documents is None else documents)
    return made


@cache
def bank():
    others = [None, "", "\0", "\1", "zoë", "😀", "\uffff", "bo", "bobby"]
    documents = postings([*["eve", "eva", "evi"] * 3, *["bob"] * 70, *["ann"] * 40, *others])
    made = with_postings(documents)
    made.put("postings", {"p0": documents["p0"] | {"note": "second"}, "p20": None})
    made.put("postings", {"zoë 😀": {"amount": "9" * 36 + ".99"}, "debt": {"amount": "-0.01"}})
    made.index("postings", "twin", ("account", "day"), "amount")
    made.index("postings", "by_day", ("day",))
    made.create("drafts")
    made.index("drafts", "by_account", ("account", "day"), "amount")
    made.put("drafts", documents)
    return made.publish(erased=2)


@cache
def deep():
    """Keys of the greatest length, which branch at nearly every digit."""
    accounts = ["a" * length + last for length in range(239) for last in "bq"]
    return with_postings(postings(["a" * 240] * 33 + accounts)).publish()


def good():
    key = bytes.fromhex(bank().trees["postings", "by_account"][1].items[60].key)
    ranges = {
        "all": [ALL],
        "an account": [BOB],
        "within a bucket": [EVE],
        "no such account": [equal(["bz"])],
        "null": [equal([None])],
        "from a key": [(key, b"")],
        "before a key": [(b"", key)],
        "one key": [(key, key + b"\0")],
        "empty": [(key, key)],
        "inverted": [(EVE.high, key)],
        "beyond all": [(b"\xff", b"")],
        "overlapping": [EVE, BOB, (key, EVE.high)],
        "no range": [],
    }
    for name, some in ranges.items():
        yield bank().case(f"total: {name}", request_of(*some))
        yield bank().case(f"rows: {name}", request_of(*some, rows=True))
        yield bank().case(f"last rows: {name}", request_of(*some, rows=True, descending=True, limit=5))
    yield bank().case("no sum", request_of(ALL, rows=True, limit=40), index="by_day")
    yield with_postings({}).publish().case("empty tree", request_of(ALL, BOB, rows=True))
    yield with_postings().publish().case("one bucket", request_of(ALL, EVE))
    yield deep().case("deep", request_of(equal(["a" * 240]), rows=True))
    yield _of_all_types()
    yield placed(_with_rule().publish(), "rows older than a rule")


def _of_all_types():
    values = {
        "INT": [0, -1, 2**53 - 1],
        "FLOAT": [-1.5, 2, 1e300],
        "BOOL": [True, False, None],
        "TIMESTAMP": ["0001-01-01T00:00:00.000000Z", "1969-12-31T23:59:59.999999Z", None],
        "DECIMAL": ["-10.50", "0.00", "0.07"],
    }
    fields = [Field(each, each.lower(), False, *((9, 2) if each == "DECIMAL" else ())) for each in values]
    made = IndexedJournal()
    made.create("postings", Declaration((Field("OBJECT", "of", fields=tuple(fields)),)))
    made.index("postings", "by_account", tuple(f"of.{each.name}" for each in fields[1:]), "of.int")
    made.put("postings", {f"k{n}": {"of": {k.lower(): v[n] for k, v in values.items()}} for n in range(3)})
    return made.publish().case("all types", request_of(ALL, rows=True))


def _with_rule():
    made = with_postings()
    made.alter("postings", approvals=Approvals(made.journal.size, (rule("put", 1, signers("ada")),)))
    return made


def placed(made, name):
    """All rows of a table of one bucket, with their places in the journal."""
    case = made.case(name, request_of(ALL, rows=True))
    for each in case.nodes[0]["shown"]:
        proof = made.prover.revision("postings", each["leaf"]["key"], each["leaf"]["version"])
        each["place"] = proof["document"]["revision"]["place"]
    return case


def forged():
    """Cases that a verifier must refuse."""
    for kind in (_rows, _totals, _sequences, _questions, _roots, _trees):
        yield from kind()


def _changed(case, name, at=-1, **members):
    nodes = copied(case.nodes)
    nodes[at] |= members
    return case._replace(name=name, nodes=nodes)


def _eves_items():
    return [each for each in bank().trees["postings", "by_account"][1].items if each.key.startswith("4065")]


def _showing(case, name, keys, rows=()):
    """Eve's bucket with other entries shown. Its hash stays right."""
    items = _eves_items()
    shown = {at: {"key": items[at].key, "tag": items[at].tag.hex()} for at in keys}
    shown |= {at: items[at].document for at in rows}
    hashes = joined([each.hash for at, each in enumerate(items) if at not in shown])
    return _changed(case, name, hashes=hashes, shown=[{"at": at, **shown[at]} for at in sorted(shown)])


def _rows():
    case = bank().case("", request_of(EVE, rows=True))
    assert _showing(case, "", (2, 6), (3, 4, 5)) == case
    for at in (3, 4, 5):
        yield _showing(case, f"row {at} hidden behind its hash", (2, 6), {3, 4, 5} - {at})
        yield _showing(case, f"row {at} shown by its key alone", (2, at, 6), {3, 4, 5} - {at})
    yield _showing(case, "last row passed off as the neighbour", (2, 5), (3, 4))
    yield _showing(case, "all rows hidden", (2, 6))
    yield _showing(case, "row of another account added", (2, 7), (3, 4, 5, 6))
    shown, amounts = case.nodes[-1]["shown"], case.nodes[-1]["amounts"]

    def with_rows(name, *rows):
        entries = [shown[0], *rows, shown[4]]
        between = [str(int(each["data"]["amount"].replace(".", ""))) for each in rows]
        renumbered = [each | {"at": at} for at, each in enumerate(entries, 2)]
        return _changed(case, name, shown=renumbered, amounts=amounts[:3] + between + amounts[6:])

    one, two, three = rows = shown[1:4]
    assert with_rows("", *rows) == case
    yield with_rows("row dropped", one, three)
    yield with_rows("row repeated", one, two, two, three)
    yield with_rows("row repeated in place of another", one, two, two)
    yield with_rows("rows reordered", two, one, three)
    yield with_rows("row invented", *rows, three | {"leaf": three["leaf"] | {"key": "q"}})
    for member, value in {"amount": "1.00", "note": "paid", "account": "eva"}.items():
        yield with_rows(f"{member} altered", one, two | {"data": two["data"] | {member: value}}, three)
    for name, table in {"older revision of a row": "postings", "row of another table": "drafts"}.items():
        other = bank().prover.revision(table, "p0", 0)["document"]["revision"]
        del other["place"]
        yield with_rows(name, *[other if each["leaf"]["key"] == "p0" else each for each in rows])
    yield _changed(case, "entries listed backwards", shown=shown[::-1])
    yield _changed(case, "entry listed twice", shown=[*shown[:2], *shown[1:]])
    item = _eves_items()[3]
    yield with_rows("row with key and tag", one | {"key": item.key, "tag": item.tag.hex()}, two, three)


def _moved(numbers, source, target):
    moved = [int(each) + (at == target) - (at == source) for at, each in enumerate(numbers)]
    return [*map(type(numbers[0]), moved)]


def _totals():
    case = bank().case("", request_of(EVE))
    assert _showing(case, "", (2, 3, 5, 6)) == case
    for keys in ((3, 5, 6), (2, 5, 6), (2, 3, 6), (2, 3, 5), (2, 4, 5, 6), (2, 3, 4, 5), (2, 3, 4, 5, 6), ()):
        yield _showing(case, f"neighbours {keys}", keys)
    yield _showing(case, "document in a total", (2, 5, 6), (3,))
    amounts = case.nodes[-1]["amounts"]
    yield _changed(case, "amount moved across a bound", amounts=_moved(amounts, 4, 7))
    at = next(at for at, each in enumerate(amounts) if int(each) > 0)
    for form in ("+%s", "0%s", " %s", "%s\n", "%s.0", "%se0", "%s" + "0" * 5000):
        written = [form % each if n == at else each for n, each in enumerate(amounts)]
        yield _changed(case, f"amount as {form[:8]!r}", amounts=written)
    yield _changed(case, "amounts as numbers", amounts=[*map(int, amounts)])
    wrapped = [str(int(amounts[0]) + 2**256), *amounts[1:]]
    yield _changed(case, "amount beyond 256 bits", amounts=wrapped)
    shown = case.nodes[-1]["shown"]
    for member in ("key", "tag"):
        yield _changed(case, f"{member} in capitals", shown=[e | {member: e[member].upper()} for e in shown])
    shifted = [each | {"tag": each["tag"] + each["key"][:2], "key": each["key"][2:]} for each in shown]
    yield _changed(case, "byte moved from key to tag", shown=shifted)
    case = bank().case("", request_of((b"", equal([None]).low)))
    for member in ("sums", "counts"):
        yield _changed(
            case, f"{member} moved across a bound", 0, **{member: _moved(case.nodes[0][member], 0, 1)}
        )


def _sequences():
    case = bank().case("", request_of(BOB, EVE, rows=True))
    nodes = case.nodes
    for at in range(len(nodes)):
        yield case._replace(name=f"truncated to {at} nodes", nodes=nodes[:at])
        yield case._replace(name=f"node {at} dropped", nodes=nodes[:at] + nodes[at + 1 :])
        yield case._replace(name=f"node {at} repeated", nodes=nodes[: at + 1] + nodes[at:])
    yield case._replace(name="proof repeated", nodes=nodes * 2)
    yield case._replace(name="nodes beyond the limit", request=case.request | {"limit": 1})
    yield bank().case("ended by another limit", case.request | {"limit": 1})._replace(request=case.request)
    yield with_postings({}).publish().case("nodes of an empty tree", case.request)._replace(nodes=nodes)


def _questions():
    case = bank().case("", request_of(BOB, rows=True))
    for name, request in {
        "another range": request_of(EVE, rows=True),
        "a wider range": request_of((BOB.low, EVE.high), rows=True),
        "the other order": request_of(BOB, rows=True, descending=True),
        "totals": request_of(BOB),
    }.items():
        yield case._replace(name=f"asked for {name}", request=request)
        yield bank().case(f"proof of {name}", request)._replace(request=case.request)
    case = bank().case("", request_of(EVE))
    yield case._replace(name="total of the next account", request=request_of(equal(["evi"])))
    for name, place in {"index": {"index": "twin"}, "table": {"table": "drafts"}}.items():
        other = bank().case("", case.request, **place)
        yield case._replace(name=f"nodes of another {name}", nodes=other.nodes)
        yield case._replace(name=f"proof of another {name}", head=other.head, nodes=other.nodes)
        head = case.head | {"root": other.head["root"]}
        yield case._replace(name=f"root of another {name}", head=head, nodes=other.nodes)
    yield case._replace(name="unknown index", index="other")
    yield with_postings(journal=Journal(ledger=bytes(16))).publish().case("another ledger", case.request)


def _roots():
    request = request_of(EVE)
    yield with_postings(is_system=False).publish().case("root in a user's table", request)
    made = with_postings().publish()
    old, key = made.case("", request), made.trees["postings", "by_account"][0]
    made.put("postings", postings(["eve"], seed=2))
    made.create("mine", None)
    made.put("mine", {key: old.head["root"]["document"]["revision"]["data"]})
    new = made.publish().case("", request)
    yield new._replace(name="nodes of an older root", nodes=old.nodes)
    root, stale = new.head["root"], made.prover.revision("_index_roots", key, 0)
    for name, shown in {
        "root copied to a user's table": made.prover.current("mine", key),
        "older root with its place": stale,
        "older root with the new state": root | {"document": root["document"] | stale["document"]},
        "older root with its own state": root | {"document": old.head["root"]["document"]},
        "older seal": old.head["root"] | {"checkpoint": root["checkpoint"]},
    }.items():
        yield old._replace(name=name, head=new.head | {"root": shown})
    hidden = bank().case("erasures concealed", request)
    hidden.head["root"]["document"]["revision"]["data"]["erased"] = 0
    yield hidden
    for name, members in {"dropped table": {"state": "dropped"}, "dropped index": {"indexes": ()}}.items():
        made = with_postings().publish()
        made.alter("postings", **members)
        yield made.seal().case(name, request)
    made = with_postings().publish()
    made.put("_index_roots", {key: None})
    yield made.seal().case("deleted root", request)._replace(nodes=[])


def _trees():
    """Signed roots of trees that contradict their documents or the table's rules."""
    request = request_of(ALL, rows=True)
    for name, forge in {
        "tree with a wrong amount": lambda items: [items[0]._replace(amount=1), *items[1:]],
        "tree with a wrong key": lambda items: [items[0]._replace(key="4000"), *items[1:]],
        "tree with a row twice": lambda items: [items[0], *items],
        "tree out of order": lambda items: items[::-1],
    }.items():
        yield with_postings().publish(forge).case(name, request)
    made = with_postings()
    made.create("drafts")
    made.put("drafts", postings(["eve"]))
    drafts = [*made.items("drafts", made.entries["postings"].indexes[0])]
    yield made.publish(lambda _: drafts).case("tree with a row of another table", request)
    made = _with_rule()
    yield made.publish().case("unsigned rows without their places", request)
    made.put("postings", postings(["zed"]))
    yield placed(made.publish(), "unsigned row after a rule")
    case = placed(made, "unsigned row with the place of an older one")
    case.nodes[0]["shown"][-1]["place"] = case.nodes[0]["shown"][0]["place"]
    yield case


def mutated(seed):
    """Each member of two proofs, changed at random. A verifier must refuse all of them."""
    draw = random.Random(seed)
    donor = bank().case("", request_of(EVE, rows=True), "drafts")._asdict()
    for rows in (False, True):
        case = bank().case("", request_of(EVE, rows=rows))
        members = {"nodes": case.nodes} if rows else {"head": case.head, "nodes": case.nodes}
        for path in claims.places(members):
            if len(path) > 1 and (other := claims.mutated(members, path, draw, donor)) != members:
                yield case._replace(name=f"{path} mutated, rows={rows}", **other)
