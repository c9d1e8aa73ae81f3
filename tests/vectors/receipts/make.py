"""Writes the vectors: `python -m tests.vectors.receipts.make`.

An invalid vector is true in all but one respect. A "signed" one is a lie that the trusted keys have signed.
"""

import json
import re
from base64 import b64decode, b64encode
from hashlib import sha256
from typing import NamedTuple

from stele.format.answer import answer_receipt, answer_text, sign_answer, tables_lines, tables_text
from stele.format.canonical import canonicalize
from stele.format.cosignature import Cosigner
from stele.format.index_keys import equal
from stele.format.note import SigningKey, sign_note
from tests.typescript.vectors.answers import CLAIM, N0, N1, N2, OUTSIDER, RESULT
from tests.typescript.vectors.builders import (
    CARS,
    REMOVED,
    block_claim,
    changed,
    claim,
    rewrite_last,
    sealed,
    written,
)
from tests.typescript.vectors.signatures import ADA, BEN, EVE, _by, _signed
from tests.typescript.vectors.trust import KEYS, TWO
from tests.vectors.receipts import FOLDER
from tests.verify import former_keys
from tests.verify.claims import REPLICAS
from tests.verify.cosigning import cosign
from tests.verify.journal import KEY, VERIFIER, Journal, Write, at
from tests.verify.key_ledger import private
from tests.verify.prover import Prover
from tests.verify.range_cases import with_postings
from tests.verify.range_prover import request_of

DOCUMENT = "proof.document"
REVISION = f"{DOCUMENT}.revision"
STATE = f"{DOCUMENT}.state"
NEWER = "newer"

FORMER = {name: (policy, receipt) for name, policy, receipt, _ in former_keys.cases()}
POLICIES = {
    "former-keys": FORMER["former keys of two periods"][0],
    "majority": TWO,
    "log-only": f"log {VERIFIER}\nquorum none\n",
    "nested": f"{KEYS}group first any n0 n1\ngroup both all first n2\nquorum both\n",
    "outside-witness": TWO.replace("\nwitness n2", " https://witness.example\nwitness n2"),
}


class Vector(NamedTuple):
    """`breaks` names the check that an invalid receipt fails, or is NEWER."""

    name: str
    receipt: dict | str
    breaks: str | None = None
    policy: str = "majority"
    uses: str | None = None


def flipped(text, place=-1):
    """Base64 with one bit changed."""
    data = bytearray(b64decode(text))
    data[place] ^= 1
    return b64encode(data).decode()


def with_flipped(receipt, path):
    value = receipt
    for step in path.split(".") if isinstance(path, str) else path:
        value = value[step]
    return changed(receipt, path, flipped(value))


def forms():
    true = claim(sealed(written({"n": 0, "é😀": [None, 1e21, 0.5], "\uffff": "\x1b[2J"})), "current")
    text = json.dumps(true)
    yield Vector("unusual JSON", true)
    yield Vector("repeated member", text.replace('"n": 0', '"n": 1, "n": 0'), "form: no repeated member")
    yield Vector("rounded integer", text.replace("1e+21", "1" + "0" * 20 + "1"), "form: exact numbers")
    yield Vector("unknown member", true | {"note": "paid"}, "form: no unknown member")
    yield Vector("member of another kind", true | {"as_of_seq": 2}, "form: the members of the kind")
    yield Vector("null member", changed(true, f"{DOCUMENT}.older", None), "form: no null member")
    path = true["proof"]["seal"]["path"]
    yield Vector("base64 unpadded", changed(true, "proof.seal.path", path.rstrip("=")), "form: base64")
    salt = true["proof"]["document"]["revision"]["salt"]
    yield Vector("hex in capitals", changed(true, f"{REVISION}.salt", salt.upper()), "form: lowercase hex")
    yield Vector("receipt of format 2", true | {"receipt": 2}, NEWER)
    for part in ("header", "leaf"):
        newer = sealed(rewrite_last(written({}), **{part: {"zone": 1}}))
        yield Vector(f"signed unknown member of a {part}", claim(newer, "revision", version=0), NEWER)


def checkpoints():
    prover = sealed(written({"n": 0}))
    true, note = claim(prover, "current"), prover.journal.checkpoint()
    text = note.partition("\n\n")[0] + "\n"
    n0, n1, n2 = (cosign(note, each, timestamp_s=1) for each in REPLICAS)
    stranger = SigningKey(KEY.name, private("stranger"))

    def forged(line):
        start, _, signature = line.rstrip("\n").rpartition(" ")
        return f"{start} {flipped(signature, -8)}\n"

    for name, signed, *more in (
        ("two of three", note + n0 + n2),
        ("an unknown signer", note + n0 + n1 + cosign(note, stranger, timestamp_s=1)),
        ("the log alone", note, None, "log-only"),
        ("nested groups", note + n1 + n2, None, "nested"),
        ("one of nested groups", note + n0 + n1, "checkpoint: the quorum", "nested"),
        ("one of three", note + n0, "checkpoint: the quorum"),
        (
            "one cosigner twice",
            note + n0 + cosign(note, REPLICAS[0], timestamp_s=2),
            "checkpoint: the quorum",
        ),
        ("no log signature", f"{text}\n{n0}{n1}", "checkpoint: the log's signature"),
        ("another log key", sign_note(text, stranger) + n0 + n1, "checkpoint: the log's signature"),
        ("a forged log signature", forged(note) + n0 + n1, "checkpoint: the log's signature"),
        ("a forged cosignature", note + n0 + forged(n1), "checkpoint: valid cosignatures"),
        ("a quorum and a forgery", note + n0 + n1 + forged(n2), "checkpoint: valid cosignatures"),
    ):
        yield Vector(f"checkpoint with {name}", changed(true, "proof.checkpoint", signed), *more)
    yield Vector("another ledger", true | {"ledger": "cluster/other"}, "checkpoint: the origin")
    for name, origin, breaks in (
        ("sibling ledger", "cluster/other", None),
        ("same key in another cluster", "elsewhere/registry", "policy: a log of the ledger's cluster"),
    ):
        journal = written({"n": 0})
        journal.key = SigningKey(origin, KEY.private_key)
        yield Vector(name, claim(sealed(journal), "current"), breaks)


def seals():
    journal = written({"n": 0})
    earlier = sealed(journal)
    journal.append([Write(CARS, "k", {"n": 1})])
    prover = sealed(journal)
    stale = changed(claim(earlier, "current"), "proof.checkpoint", prover.note)
    stale = changed(stale, "proof.seal.path", prover.block(earlier.size - 1)["path"])
    yield Vector("old seal", changed(stale, f"{REVISION}.place", REMOVED), "seal: the last block")
    true, first = claim(prover, "current"), claim(prover, "revision", version=0)
    yield Vector("no seal", changed(first, "proof.seal", REMOVED), "seal: required with a state proof")
    yield Vector("seal with another path", with_flipped(true, "proof.seal.path"), "seal: in the checkpoint")
    for name, header, breaks in (
        ("kind", {"kind": "tx"}, "seal: the kind"),
        ("ledger id", {"ledger": "00" * 16}, "seal: the ledger's id"),
    ):
        journal = written({})
        journal.seal()
        lying = Prover(rewrite_last(journal, header=header))
        yield Vector(f"signed seal of another {name}", claim(lying, "current"), breaks)


def tables():
    def drop():
        journal.append([Write("$tables@0", "cars", {"name": "cars", "indexes": [], "state": "dropped"})])

    journal = written({"n": 0})
    drop()
    dropped = sealed(journal)
    gone = claim(dropped, "absence")
    yield Vector("dropped table", gone)
    yield Vector("history in a dropped table", claim(dropped, "history"))
    yield Vector("revision in a dropped table", claim(dropped, "revision", version=0))
    hidden = claim(dropped, "history") | {"kind": "current"}
    yield Vector("current in a dropped table", hidden, "table: a dropped table has no documents")
    new = journal.create_table("cars")
    journal.append([Write(new, "other", {"n": 1})])
    prover = sealed(journal)
    yield Vector("re-created table", claim(prover, "current", "other"))
    yield Vector("absent from a re-created table", claim(prover, "absence"))
    yield Vector("as of a former table", claim(prover, "as-of", as_of_seq=2))
    yield Vector("as of a dropped table", claim(prover, "as-of", as_of_seq=3))
    yield Vector("as of no table", claim(prover, "as-of", as_of_seq=0))
    former = changed(claim(prover, "current"), DOCUMENT, prover._newest(CARS, "k"))
    yield Vector("document of a former table", former, "table: the id")
    past = claim(prover, "as-of", as_of_seq=2)["proof"]
    old = changed(claim(prover, "revision", version=0), DOCUMENT, {"revision": past["document"]["revision"]})
    yield Vector("revision of a former table", old, "table: the id")
    stale = changed(former, "proof.table.revision", past["table"]["revision"])
    yield Vector("former entry of a table", stale, "table: the newest entry")
    unknown = claim(prover, "absence", "other", table="boats")
    yield Vector("unknown table", unknown)
    yield Vector("hidden table", unknown | {"table": "cars"}, "table: the newest entry")
    yield Vector("altered table", claim(sealed(written({"n": 0}, indexes=[])), "current"))
    for name, entry in (("name", {"name": "boats"}), ("creation", {"created_seq": 2})):
        lie = claim(sealed(written(**entry)), "absence")
        yield Vector(f"signed table with another {name}", lie, f"table: the entry's {name}")


def documents():
    journal = written({"n": 0}, None, {"n": 2})
    journal.append([Write(CARS, f"car-{number}", {}) for number in range(60)])
    journal.append([Write(CARS, "k", {"n": 3}), Write(CARS, "car-0", None)])
    prover = sealed(journal)
    current, first = claim(prover, "current"), claim(prover, "revision", version=0)
    absent, deleted = claim(prover, "absence", "never"), claim(prover, "absence", "car-0")
    history, past = claim(prover, "history"), claim(prover, "as-of", as_of_seq=2)
    among = claim(prover, "revision", "car-7", version=0)
    older = history["proof"]["document"]["older"]
    elsewhere = {"header": journal.blocks[2]["header"], "path": prover.block(2)["path"]}
    withheld = changed(changed(current, f"{REVISION}.salt", REMOVED), f"{REVISION}.data", REMOVED)
    later = prover.as_of("cars", "k", 4)["document"]["successor"]
    yield Vector("plain", current)
    yield Vector("without a place", changed(current, f"{REVISION}.place", REMOVED))
    yield Vector("withheld content", withheld)
    yield Vector("first version", first)
    yield Vector("one of many in a block", among)
    yield Vector("deletion", claim(prover, "revision", version=1))
    yield Vector("never written", absent)
    yield Vector("deleted", deleted)
    yield Vector("four versions", history)
    yield Vector("history of no document", claim(prover, "history", "never"))
    yield Vector("with a successor", past)
    for name, seq in (("before the first version", 1), ("while deleted", 3), ("at the seal", 7)):
        yield Vector(name, claim(prover, "as-of", as_of_seq=seq))
    for each in (
        ("another sibling", with_flipped(current, f"{STATE}.siblings"), "state: the root"),
        ("absence of another key", absent | {"key": "car-3"}, "state: the key's bucket"),
        ("old revision as current", changed(current, REVISION, older[0]), "state: the newest revision"),
        (
            "hidden revision",
            changed(current, REVISION, REMOVED) | {"kind": "absence"},
            "state: the key's row",
        ),
        (
            "place in another block",
            changed(current, f"{REVISION}.place", elsewhere),
            "place: the row's block",
        ),
        ("no leaf path", changed(first, f"{REVISION}.place", elsewhere), "place: in its block"),
        ("another leaf path", with_flipped(among, f"{REVISION}.place.leaf_path"), "place: in its block"),
        ("another index", changed(among, f"{REVISION}.place.index", 6), "place: in its block"),
        ("another time", changed(first, f"{REVISION}.place.header.at", at(1)), "place: in the checkpoint"),
        ("no place", changed(first, f"{REVISION}.place", REMOVED), "place: required without a state proof"),
        ("other data", changed(current, f"{REVISION}.data.n", 4), "content: the commitment"),
        ("data without salt", changed(current, f"{REVISION}.salt", REMOVED), "content: a salt with data"),
        ("deletion with data", changed(deleted, f"{REVISION}.data", {}), "content: data only in a put"),
        ("document as absent", current | {"kind": "absence"}, "claim: no document"),
        ("deletion as current", deleted | {"kind": "current"}, "claim: a document"),
        ("absence as current", absent | {"kind": "current"}, "claim: a document"),
        ("another version", first | {"version": 2}, "claim: the version"),
        ("missing version", claim(prover, "revision", version=9), "claim: the version"),
        ("another key", first | {"key": "car-1"}, "claim: the key"),
        ("before the revision", past | {"as_of_seq": 1}, "moment: not before the revision"),
        ("at the successor", past | {"as_of_seq": 3}, "moment: before the successor"),
        ("after the checkpoint", claim(prover, "as-of", as_of_seq=prover.size), "moment: in the checkpoint"),
        ("before the newest", current | {"kind": "as-of", "as_of_seq": 5}, "moment: not before the revision"),
        ("skipped versions", changed(past, f"{DOCUMENT}.successor", later), "chain: the next version"),
        ("hidden past", changed(past, REVISION, REMOVED), "chain: version 0 comes first"),
        ("gap", changed(history, f"{DOCUMENT}.older", older[::2]), "chain: the next version"),
        ("cut short", changed(history, f"{DOCUMENT}.older", older[:-1]), "chain: version 0 comes first"),
    ):
        yield Vector(*each)
    for name, change, breaks in (
        ("wrong previous block", {"leaf": {"prev_seq": 1}}, "chain: the previous block"),
        ("skipped version", {"leaf": {"version": 2}}, "chain: the next version"),
        ("block of another ledger", {"header": {"ledger": "00" * 16}}, "place: the ledger's id"),
        ("revision in an erasure", {"header": {"kind": "erasure"}}, "place: the kind"),
        ("block without a time", {"header": {"at": "today"}}, "form: times"),
    ):
        yield Vector(
            f"signed {name}", claim(sealed(rewrite_last(written({}, {}), **change)), "history"), breaks
        )
    orphan = claim(sealed(rewrite_last(written({}, {}), leaf={"prev_seq": None})), "current")
    yield Vector("signed version without a previous block", orphan, "chain: the previous block")
    ahead = claim(sealed(rewrite_last(written({}, {}), leaf={"prev_seq": 4})), "current")
    yield Vector("signed previous block in the future", ahead, "chain: the previous block")


def buckets():
    """Seals with the root of a single bucket that no honest state map has."""
    for name, count, alter, breaks in (
        ("unsorted rows", 2, lambda rows: rows[::-1], "state: ascending rows"),
        ("a repeated row", 2, lambda rows: [rows[0], *rows], "state: ascending rows"),
        ("13 rows", 12, lambda rows: rows, "state: at most 12 rows"),
    ):
        journal = written({})
        journal.append([Write(CARS, f"car-{number}", {}) for number in range(count - 1)])
        rows = b"".join(alter(sorted(map(b"".join, journal.state_rows(journal.size).items()))))
        journal.seal(state_root=sha256(b"\2\0" + rows).digest())
        state = {"bucket_depth": 0, "rows": b64encode(rows).decode(), "siblings": ""}
        receipt = changed(
            changed(claim(Prover(journal), "current"), STATE, state), "proof.table.state", state
        )
        yield Vector(f"signed bucket with {name}", receipt, breaks)


def times():
    journal = written({"n": 0}, {"n": 1})
    plain = sealed(journal)
    journal.seal()
    corrected = Prover(rewrite_last(journal, header={"corrections": [[4, at(2)]]}))
    for name, prover, seq, time, breaks in (
        ("time", plain, 2, at(2), None),
        ("time after the seal", plain, 3, at(99), None),
        ("corrected time", corrected, 3, at(2), None),
        ("time of the successor", plain, 2, at(3), "moment: before the successor"),
        ("time before the revision", plain, 3, at(2), "moment: not before the revision"),
        ("ignored correction", corrected, 2, at(2), "moment: the corrections"),
        ("time in milliseconds", plain, 3, "2099-01-01T00:00:00.000Z", "form: times"),
    ):
        proof = prover.as_of("cars", "k", seq)
        yield Vector(name, prover.receipt("as-of", proof, table="cars", key="k", as_of=time), breaks)
    disordered = written({})
    disordered.seal()
    lying = Prover(rewrite_last(disordered, header={"corrections": [[2, at(1)], [1, at(2)]]}))
    yield Vector("signed corrections out of order", claim(lying, "current"), "seal: ascending corrections")
    journal.append([Write("$tables@0", "cars", {"name": "cars", "indexes": [], "state": "dropped"})])
    prover = sealed(journal)
    proof = changed(prover.as_of("cars", "k", 2), "seal", REMOVED)
    past = prover.receipt("as-of", proof, table="cars", key="k")
    yield Vector("block without a seal", past | {"as_of_seq": 2})
    yield Vector("time without a seal", past | {"as_of": at(2)}, "seal: required for a time")


def authors():
    rules = {"since": 2, "rules": [{"operation": "put", "required": 1, "approvers": [ADA.verifier_key()]}]}
    for name, signers, entry, limits, breaks in (
        ("two authors", [_by(ADA), _by(BEN)], {}, {"expires": at(2), "nonce": "ab" * 16}, None),
        ("an approver", [_by(ADA)], {"approvals": rules}, {}, None),
        ("no approver", [_by(EVE)], {"approvals": rules}, {}, "signed: the table's rules"),
        ("an expired signature", [_by(ADA)], {}, {"expires": at(1)}, "signed: not expired"),
        ("an impostor", [lambda said: _by(EVE)(said) | {"key": ADA.verifier_key()}], {}, {}, "signed: valid"),
    ):
        receipt = claim(_signed(written({}, **entry), signers, **limits), "current")
        yield Vector(f"signed by {name}", receipt, breaks, uses="signed")


def rotations():
    for name, breaks in (
        ("former keys", None),
        ("former keys, cosigned too late", "former keys: before their replacement"),
        ("former keys, sealed too late", "former keys: before their replacement"),
        ("former keys of two periods", "former keys: of one line"),
    ):
        yield Vector(name, FORMER[name][1], breaks, "former-keys", "former-keys")


def erasures():
    def erased(claimed="current", kind="erasure", **members):
        named = {"table": CARS, "key": "k", "reason": "asked for", "versions": [[0, 1]]} | members
        journal = written({"n": 0}, {"n": 1})
        seq = journal.append([])
        prover = sealed(rewrite_last(journal, header={"kind": kind}, info={"erasure": named}))
        for block in journal.blocks[2:seq]:
            block["revisions"] = [{"leaf": block["revisions"][0]["leaf"]}]
        shown = changed(journal.blocks[seq], "revisions", REMOVED) | {"path": prover.block(seq)["path"]}
        return changed(claim(prover, claimed), f"{REVISION}.erasure", shown)

    true, erasure = erased(), f"{REVISION}.erasure"
    yield Vector("erased", true)
    shown = claim(sealed(written({"n": 0}, {"n": 1})), "current")["proof"]["document"]["revision"]
    both = changed(changed(true, f"{REVISION}.salt", shown["salt"]), f"{REVISION}.data", shown["data"])
    yield Vector("erased and shown", both, "erasure: no content")
    yield Vector("erased history", erased("history"))
    yield Vector("erased as absent", erased("absence"), "claim: no document")
    yield Vector("another reason", changed(true, f"{erasure}.info.erasure.reason", "x"), "erasure: its info")
    yield Vector("erasure elsewhere", with_flipped(true, f"{erasure}.path"), "erasure: in the checkpoint")
    yield Vector("signed erasure in a transaction", erased(kind="tx"), "erasure: the kind")
    for name, value in (("versions", [[0, 0]]), ("key", "other"), ("table", "cars@9")):
        yield Vector(f"erasure with other {name}", erased(**{name: value}), "erasure: names the revision")


def blocks():
    journal = written({"n": 0})
    journal.append([Write(CARS, "k", None), Write(CARS, "a", {"n": 1})])
    journal.erase(CARS, "k", 0)
    prover = sealed(journal)
    for seq, name in enumerate(("genesis", "new table", "erased revision", "two writes", "erasure", "seal")):
        yield Vector(name, block_claim(prover, seq))
    true = block_claim(prover, 3)
    revisions = true["block"]["revisions"]
    for each in (
        ("reordered", changed(true, "block.revisions", revisions[::-1]), "block: the revision root"),
        ("another principal", changed(true, "block.info.principal", "eve"), "block: its info"),
        ("other data", changed(true, ("block", "revisions", 1, "data", "n"), 2), "content: the commitment"),
        ("fork", true | {"block": written({}, {}).blocks[3]}, "block: in the checkpoint"),
        ("another ledger id", true | {"ledger_id": "00" * 16}, "block: the ledger's id"),
    ):
        yield Vector(*each)
    miscounted = sealed(rewrite_last(written({}), header={"revision_count": 2}))
    yield Vector("signed wrong count", block_claim(miscounted, 2), "block: the number of revisions")


def statements():
    amounts = {"a": ("eva", "1.00"), "b": ("eve", "2.50"), "c": ("eve", "4.25"), "d": ("evi", "8.00")}
    postings = {key: {"account": who, "day": "2026-01-01", "amount": n} for key, (who, n) in amounts.items()}
    made = with_postings(postings, Journal(replicas=REPLICAS)).publish()

    def receipt(statement, rows, *, has_rows):
        part = made.case("", request_of(equal(["eve"]), rows=has_rows))._asdict()
        del part["name"]
        members = {"statement": statement, "parameters": ["eve"], "rows": rows, "erased": 0}
        return made.prover.receipt("statement", {"parts": [part]}, **members)

    where = "FROM postings WHERE account = ?"
    total = receipt(f"SELECT SUM(amount) AS total {where}", [{"total": "6.75"}], has_rows=False)
    listed = receipt(f"SELECT * {where}", [postings["b"], postings["c"]], has_rows=True)
    bucket = "proof", "parts", 0, "nodes", 0
    yield Vector("sum", total)
    yield Vector("documents", listed)
    for each in (
        ("another sum", total | {"rows": [{"total": "6.76"}]}, "statement: its rows"),
        ("a row less", listed | {"rows": listed["rows"][:1]}, "statement: its rows"),
        ("another parameter", total | {"parameters": ["eva"]}, "statement: reads only proved ranges"),
        ("another count of erasures", total | {"erased": 1}, "statement: the erased documents"),
        ("another amount", changed(total, (*bucket, "amounts", 0), "101"), "range: the index's root"),
        ("no nodes", changed(total, bucket[:-1], []), "range: all nodes"),
    ):
        yield Vector(*each)
    made = with_postings(postings, Journal(replicas=REPLICAS), is_system=False).publish()
    lie = receipt(total["statement"], total["rows"], has_rows=False)
    yield Vector("signed root in an ordinary table", lie, "range: a root in a system table")


def answers():
    prover = sealed(written({}))
    head = prover.note.partition("\n\n")[0] + "\n"
    partiql = CLAIM | {"at": at(2), "sealed_at": at(3)}
    postgres = {name: value for name, value in partiql.items() if name != "types"} | {
        "dialect": "postgres",
        "statement": "SELECT item, total FROM invoice WHERE customer = $1",
        "parameters": ["c7"],
        "parameter_types": ["text"],
        "time_zone": "Europe/Berlin",
        "column_types": [{"type": "text", "modifier": -1}, {"type": "numeric", "modifier": -1}],
    }
    texts = {"columns": ["item", "total"], "rows": [["\x1b[2J\n", "7.25"], ["=1+1", None]]}

    def signed(*signers, claimed=partiql, result=RESULT, checkpoint=prover.note):
        lines = "".join(
            sign_answer(each, answer_text(head, claimed, canonicalize(result))) for each in signers
        )
        return json.loads(answer_receipt(claimed, canonicalize(result), checkpoint, lines))

    def claiming(**members):
        return signed(N0, N1, claimed=partiql | members)

    def listing(*signers, shown=None, **members):
        tables = canonicalize({"tables": [{"id": "invoice@1", "block": 2} | members]})
        text = tables_text(answer_text(head, partiql, canonicalize(RESULT)), tables)
        lines = tables_lines(shown or tables, [sign_answer(each, text) for each in signers])
        return changed(true, "proof.signatures", true["proof"]["signatures"] + lines)

    true, table = signed(N0, N1), signed(N1, N2, claimed=postgres, result=texts)
    log, impostor = Cosigner(KEY.name, KEY.private_key), sign_answer(N2, head)
    later = sealed(written({}, {})).note
    yield Vector("partiql", true)
    yield Vector("postgres", table)
    yield Vector("no rows", signed(N0, N1, result={"columns": [], "rows": []}))
    yield Vector("as of a time", claiming(as_of=at(2)))
    yield Vector("an outsider beside a quorum", signed(OUTSIDER, N2, N0))
    yield Vector("replicas beside a witness", signed(N0, N2), None, "outside-witness")
    yield Vector("nested groups", table, None, "nested")
    yield Vector("signed unknown member", claiming(zone=1), NEWER)
    for name, receipt, breaks in (
        ("tables", listing(N0, N1), None),
        ("tables of a history", listing(N1, N2, from_block=1), None),
        ("tables without a quorum", listing(N0), None),
        ("other tables", listing(N0, N1, shown=b'{"tables":[]}'), "tables: valid signatures"),
        ("signed unknown member of a table", listing(N0, N1, zone=1), NEWER),
    ):
        yield Vector(name, receipt, breaks, uses="tables")
    for each in (
        ("one of three", signed(N0), "answer: the quorum"),
        ("one of nested groups", true, "answer: the quorum", "nested"),
        ("the log key", signed(N0, log), "answer: the quorum"),
        ("a witness as a replica", true, "answer: the quorum", "outside-witness"),
        ("a policy without replicas", true, "policy: demands replicas", "log-only"),
        ("a repeated signer", signed(N0, N1, N0), "answer: no key has two lines"),
        (
            "a quorum and a forgery",
            changed(true, "proof.signatures", true["proof"]["signatures"] + impostor),
            "answer: valid signatures",
        ),
        ("another row", changed(true, ("rows", 0, "total"), "1.00"), "answer: the signed result"),
        ("other row types", changed(true, "row_types", REMOVED), "answer: the signed result"),
        ("other columns", table | {"columns": ["total", "item"]}, "answer: the signed result"),
        ("another statement", true | {"statement": "SELECT 1"}, "answer: the signed claim"),
        ("another time zone", table | {"time_zone": "Asia/Tokyo"}, "answer: the signed claim"),
        ("unknown member", true | {"zone": 1}, "answer: the signed claim"),
        ("another checkpoint", changed(true, "proof.checkpoint", later), "answer: the signed checkpoint"),
        ("no cosignatures", signed(N0, N1, checkpoint=prover.journal.checkpoint()), "checkpoint: the quorum"),
        ("signed other ledger", claiming(ledger="cluster/other"), "checkpoint: the origin"),
        ("signed block after the checkpoint", claiming(read_seq=4), "answer: a block of the checkpoint"),
        (
            "signed column without a type",
            signed(N0, N1, claimed=postgres | {"column_types": []}, result=texts),
            "answer: a type for each column",
        ),
    ):
        yield Vector(*each)


def files():
    """The text of each file, by its path."""
    made, index = {f"policies/{name}.policy": text for name, text in POLICIES.items()}, []
    of_documents = forms, checkpoints, seals, tables, documents, buckets, times, erasures
    for group in (*of_documents, authors, rotations, blocks, statements, answers):
        for name, receipt, breaks, policy, uses in group():
            text = receipt if isinstance(receipt, str) else json.dumps(receipt, separators=(",", ":"))
            kind = json.loads(text)["kind"]
            verdict = {None: "valid", NEWER: "newer"}.get(breaks, "invalid")
            path = f"{verdict}/{kind}-{re.sub('[^a-z0-9]+', '-', name.lower())}.json"
            assert path not in made, path
            made[path] = text + "\n"
            entry = {"file": path, "kind": kind, "policy": f"policies/{policy}.policy", "verdict": verdict}
            entry |= {"uses": uses} if uses else {}
            index.append(entry | {"breaks": breaks} if verdict == "invalid" else entry)
    return made | {"index.json": "[\n" + ",\n".join(map(json.dumps, index)) + "\n]\n"}


if __name__ == "__main__":
    texts = files()
    for old in [*FOLDER.rglob("*.json"), *FOLDER.rglob("*.policy")]:
        old.unlink()
    for path, text in texts.items():
        (FOLDER / path).parent.mkdir(exist_ok=True)
        (FOLDER / path).write_text(text)
