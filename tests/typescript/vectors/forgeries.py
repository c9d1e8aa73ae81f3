"""Inputs that are right in all but one respect, each with the check of Python's verifier that refuses it."""

import json
from base64 import b64decode, b64encode
from hashlib import sha256
from typing import NamedTuple
from unittest.mock import patch

from stele.format.answer import answer_receipt, answer_text, sign_answer, tables_lines, tables_text
from stele.format.canonical import canonicalize
from stele.rules.declaration import Declaration
from stele.rules.table import IndexDefinition
from stele.verify import errors
from stele.verify.errors import BrokenChain, Incomplete, InvalidProof, Malformed, Mismatch, NewerFormat
from stele.verify.limits import NOTE_SIZE_BYTES_MAX, RANGES_MAX, RECEIPT_SIZE_BYTES_MAX
from stele.verify.note import COSIGNATURE_V1, VerifierKey
from tests.typescript.vectors import documents, signatures
from tests.typescript.vectors.answers import CLAIM, N0, N1, RESULT
from tests.typescript.vectors.builders import (
    CARS,
    REMOVED,
    block_claim,
    changed,
    claim,
    receipt,
    rewrite_last,
    sealed,
    written,
)
from tests.typescript.vectors.documents import REVISION, _response
from tests.typescript.vectors.judge import NEWER, REFUSED, Vector
from tests.typescript.vectors.signatures import ADA
from tests.typescript.vectors.trust import KEYS, TWO
from tests.verify import naive_map
from tests.verify.claims import ALL, REPLICAS
from tests.verify.journal import KEY, LEDGER, VERIFIER, Journal, Write, at
from tests.verify.prover import Prover
from tests.verify.range_cases import with_postings
from tests.verify.range_prover import POSTINGS, Tree, request_of

EVERYTHING = b"", b""
STATE = "proof.document.state"
TRUST = {"policy": str(ALL), "origin": KEY.name, "ledger_id": LEDGER.hex()}


class Forgery(NamedTuple):
    """`error` is the class of Python's error, and `words` tell its check from the others."""

    vector: Vector
    error: type
    words: str


def forgeries():
    groups = _strays, _responses, _documents, _blocks, _states, _ranges, _statements, _answers, _notes
    for group in groups:
        for name, shown, error, words in group():
            vector = shown if isinstance(shown, Vector) else receipt(name, None, shown)
            expected = NEWER if error is NewerFormat else REFUSED
            yield Forgery(vector._replace(name=f"forged: {name}", expected=expected), error, words)


def vectors():
    return [each.vector for each in forgeries()]


def _check(check, **inputs):
    return Vector("", None, check, inputs)


def _absent(proof, **question):
    return _response("", None, proof, **question)


def _strays():
    """True members that do not belong to the claim. No check would cover them."""
    prover = sealed(written({"n": 0}, {"n": 1}))
    history, past = claim(prover, "history"), claim(prover, "as-of", as_of_seq=2)
    parts = past["proof"]["document"] | history["proof"]["document"]
    for name, true, members in (
        ("a current revision", claim(prover, "current"), ("successor", "older")),
        ("a version", claim(prover, "revision", version=0), ("successor", "older", "state")),
        ("a past revision", past, ("older", "state")),
        ("a history", history, ("successor",)),
        ("an empty history", claim(prover, "history", "never"), ("older",)),
    ):
        for each in members:
            lie = changed(true, f"proof.document.{each}", parts[each])
            yield f"{name} with {each}", lie, Malformed, f"claim: {each}"
    state, successor = {"state": parts["state"]}, {"successor": parts["successor"]}
    both = past["proof"] | {"document": state | successor}
    yield "a later version with state", _absent(both, version=1, moment={"seq": 2}), Malformed, "claim: state"
    yield "a missing version with successor", _absent(both, version=2), Malformed, "claim: successor"
    page = history["proof"] | {"document": state | {"older": parts["older"]}}
    shown = _check("older", first=claim(prover, "current")["proof"], proof=page, **TRUST)
    yield "a further page with state", shown, Malformed, "revision or state"
    unknown = prover.current("boats", "k") | {"document": state}
    for name, shown in {
        "a version": _absent(unknown, table="boats", version=0),
        "a past revision": _absent(unknown, table="boats", moment={"seq": 2}),
        "a history": prover.receipt("history", unknown, table="boats", key="k"),
        "a definition": _check("table", proof=unknown, table="boats", **TRUST),
    }.items():
        yield f"{name} of no table with state", shown, Malformed, "nothing to show"


def _responses():
    known = {each.name: each for each in (*documents._responses(), *documents._files())}
    for name, error, words in (
        ("response with invented signers", Mismatch, "signers"),
        ("response with two documents", Malformed, "not in its proof"),
        ("404 for a document", Mismatch, "under the key"),
        ("404 for withheld content", Incomplete, "withheld"),
        ("404 for a written version", InvalidProof, "there is version 1"),
        ("404 for version 0 by block 2", InvalidProof, "version 0 missing"),
        ("404 for version 1 by block 3", InvalidProof, "version 1 missing"),
        *((name, Mismatch, "owner") for name in known if "a file" in name and "its document" not in name),
    ):
        yield name, known[name], error, words
    prover = sealed(written({"n": 0}, {"n": 1}))
    true = prover.answer(prover.current("cars", "k"))
    for member, value in {"key": "other", "version": 0, "seq": 2, "tx": "00" * 16, "at": at(2)}.items():
        lie = _response("", None, true | {member: value})
        yield f"a response with another {member}", lie, Mismatch, f"^{member}"
    invented = _response("", None, true | {"proof": prover.current("cars", "never")}, key="never")
    yield "a response without a revision", invented, Incomplete, "no revision"
    second = prover.answer(prover.revision("cars", "k", 1))
    early = _response("", None, second, version=1, moment={"seq": 2})
    yield "a version before its block", early, Mismatch, "block of the revision"
    ambiguous = _response("", None, true, moment={"seq": 3, "at": at(3)})
    yield "a moment that is a block and a time", ambiguous, Malformed, "a moment"
    yield "a response as a receipt", true | {"read_seq": 4}, Malformed, "proof=true"


def _erased(journal, seq):
    """The receipt of the current revision, without content and with block `seq` as its erasure."""
    prover = sealed(journal)
    true = claim(prover, "current")
    shown = changed(journal.blocks[seq], "revisions", REMOVED) | {"path": prover.block(seq)["path"]}
    kept = {name: true["proof"]["document"]["revision"][name] for name in ("leaf", "place")}
    return changed(true, REVISION, kept | {"erasure": shown})


def _documents():
    prover = sealed(written({}))
    true = claim(prover, "current")
    timeless = changed(prover.as_of("cars", "k", 3), "document.revision.place", REMOVED)
    timeless = prover.receipt("as-of", timeless, table="cars", key="k", as_of=at(9))
    yield "a time without a header", timeless, Incomplete, "time of block 2"
    yield "a receipt without a key", changed(true, "key", REMOVED), Malformed, "a table and a key"
    yield "an invalid table name", claim(prover, "absence", table="no name"), Malformed, "table"
    yield "an empty key", claim(prover, "absence", ""), Malformed, "key"
    yield "a document with a statement's member", true | {"erased": 0}, Malformed, "another kind"
    longer = b64encode(b64decode(true["proof"]["seal"]["path"]) + b"\0").decode()
    yield "a path with a byte more", changed(true, "proof.seal.path", longer), Malformed, "multiple of 32"
    padded = _check("verdict", text=json.dumps(true), policy=str(ALL), size_bytes=RECEIPT_SIZE_BYTES_MAX + 1)
    yield "a receipt that is too large", padded, Malformed, "bytes of a receipt"
    demand = receipt("", None, true, signers=[["cars", [ADA.verifier_key()], 1, "cluster/registry"]])
    yield "a demand on an origin", demand, errors.InvalidSignature, "ledger"

    journal = written({}, {})
    journal.blocks[3]["revisions"] = journal.blocks[2]["revisions"]
    twice = sealed(rewrite_last(journal))
    lie = changed(claim(twice, "current"), REVISION, twice._revisions(CARS, "k")[0])
    yield "a leaf in two blocks", lie, Mismatch, "block of the newest revision"
    journal = written()
    seq = journal.erase(CARS, "k", 0)
    journal.append([Write(CARS, "k", {})])
    yield "an erasure before its revision", _erased(journal, seq), BrokenChain, "block of the erasure"
    journal = written({})
    lie = changed(_erased(journal, journal.erase(CARS, "k", 0)), f"{REVISION}.erasure.info.zone", 1)
    yield "an erasure with an unhashed member", lie, Mismatch, "^info"
    journal = written({})
    journal.seal()
    del journal.blocks[-1]["header"]["state_root"]
    rootless = claim(Prover(rewrite_last(journal)), "current")
    yield "a seal without a state root", rootless, Mismatch, "kind of the last block"

    rules = {"since": 2, "rules": [{"operation": "put", "required": 1, "approvers": [ADA.verifier_key()]}]}
    dropped = claim(sealed(written(state="dropped", approvals=rules)), "absence")
    yield "a dropped table with rules", dropped, errors.Unapproved, "dropped"
    journal = Journal(replicas=REPLICAS)
    entry = {"name": "cars", "state": "active", "approvals": rules | {"since": 1}}
    journal.append([Write("$tables@0", "cars", entry)])
    yield "a new table with rules", claim(sealed(journal), "absence"), Malformed, "rules"
    yield "a newer state of a table", claim(sealed(written(state="frozen")), "absence"), NewerFormat, "state"


def _blocks():
    def last(journal, **members):
        return block_claim(sealed(rewrite_last(journal, **members)), journal.size - 2)

    true, first = last(written({"n": 0})), ("block", "revisions", 0)
    yield "a receipt without its block", changed(true, "block", REMOVED), Malformed, "shows the block"
    yield "a block with a key", true | {"key": "k"}, Malformed, "another kind"
    yield "a block with another author", changed(true, "block.info.by", "eve"), Mismatch, "^info"
    yield (
        "a block's data without salt",
        changed(true, (*first, "salt"), REMOVED),
        Malformed,
        "without the salt",
    )
    yield "a block's large integer", changed(true, (*first, "data", "n"), 2**53), Malformed, "0: data: "
    yield "a put without data", last(written({}, None), leaf={"op": "put"}), Malformed, "belongs to a put"
    signed = {"signed": {"signatures": [signatures._by(ADA)(b"")]}}
    yield "a transaction with signatures", last(written({}), info=signed), Malformed, "erasure alone"
    journal = written({})
    journal.erase(CARS, "k", 0)
    journal.blocks[-1]["info"]["erasure"]["versions"] = [[0, 0, 0]]
    yield "a range of three versions", last(journal), Malformed, "versions"
    journal = written()
    journal.append([Write(CARS, "k", {"n": 0}), Write(CARS, "newer", {})])
    journal.blocks[-1]["revisions"][1]["leaf"]["zone"] = 1
    yield "other data in a newer block", changed(last(journal), (*first, "data"), {}), Mismatch, "^commitment"
    unparsed = signatures._signed(written({}), [signatures._by_passkey(kind=float("nan"))])
    yield "client data that is not JSON", claim(unparsed, "current"), errors.InvalidSignature, "client"


def _states():
    journal = written()
    journal.append([Write(CARS, f"car-{number}", {}) for number in range(20)])
    true = claim(sealed(journal), "absence")
    siblings = b64decode(true["proof"]["document"]["state"]["siblings"])
    for name, member, value, words in (
        ("no empty sibling in its bitmap", "empty", b"\0", "empty"),
        ("a sibling less", "siblings", siblings[:-32], "siblings"),
        ("a sibling more", "siblings", siblings + siblings[:32], "siblings"),
    ):
        lie = changed(true, f"{STATE}.{member}", b64encode(value).decode())
        yield f"a state proof with {name}", lie, Malformed, words
    journal = written()
    ((hashed, tail),) = journal.state_rows(journal.size).items()
    children = [naive_map._node([(hashed, tail)] * (hashed[0] >> 6 == digit), 2) for digit in range(4)]
    journal.seal(state_root=sha256(b"\3" + b"".join(children)).digest())
    state = {"bucket_depth": 2, "rows": b64encode(hashed + tail).decode(), "siblings": "", "empty": "4A=="}
    proof = changed(Prover(journal).current("cars", "k"), "table.state", state) | {"document": {}}
    yield (
        "a divided bucket of one row",
        _check("table", proof=proof, table="cars", **TRUST),
        InvalidProof,
        "row",
    )


def _range(made, request, **members):
    proof = made.case("", request)._asdict() | members
    return _check("range", proof=proof, **TRUST | {"policy": f"log {VERIFIER}\nquorum none\n"})


def _ranges():
    totals, rows = request_of(EVERYTHING), request_of(EVERYTHING, rows=True)
    empty = with_postings({}).publish()
    for name, request, words in (
        ("groups of too many fields", totals | {"group_fields": 3}, "group_fields"),
        ("groups and rows", rows | {"group_fields": 1}, "either rows"),
        ("a limit of 0", rows | {"limit": 0}, "limit"),
        ("a number as a flag", totals | {"rows": 1}, "rows"),
        ("too many ranges", request_of(*[EVERYTHING] * (RANGES_MAX + 1)), "ranges"),
    ):
        yield f"a request for {name}", _range(empty, request), Malformed, words
    with patch.object(Tree, "BUCKET_ENTRIES_MAX", 3):
        made = with_postings().publish()
    yield "an inner node of four entries", _range(made, totals), Malformed, "32 entries"

    def with_keys(*keys):
        return with_postings().publish(lambda items: [items[0]._replace(key=each) for each in keys])

    made = with_keys("4010", *(f"502{number:03x}" for number in range(33)), "4030")
    strayed = _range(made, request_of((b"\x40\x20", b"\x50\x20")))
    yield "an inner node under another prefix", strayed, InvalidProof, "prefix"
    made = with_keys("4065")
    (item,) = made.trees["postings", "by_account"][1].items
    shown = [{"at": 0, "key": item.key, "tag": item.tag.hex()}]
    nodes = [{"amounts": [str(item.amount)], "hashes": "", "shown": shown}]
    yield (
        "a group without a value",
        _range(made, totals | {"group_fields": 1}, nodes=nodes),
        InvalidProof,
        "lacks",
    )
    made = with_postings({"p": {"amount": "1.00"}})
    (item,) = made.items("postings", made.entries["postings"].indexes[0])
    made.put("postings", {"p": {"amount": "one"}})
    with patch.object(
        made, "items", lambda *_: [item._replace(document=made.journal.blocks[-1]["revisions"][0])]
    ):
        made.publish()
    yield "a row without an amount", _range(made, rows), InvalidProof, "cannot be in the index"

    made = with_postings({}).publish()
    key, tree = made.trees["postings", "by_account"]
    made.put("_index_roots", {key: {"erased": 0, "root": tree.root, "zone": 1}})
    yield "a newer root", _range(made.seal(), totals), NewerFormat, "root of the index"
    made = with_postings({}).publish()
    made.alter("postings", declaration=Declaration(POSTINGS.fields[1:]))
    yield "an index of an undeclared field", _range(made.seal(), totals), errors.VerificationError, "account"
    for seq in (0, 99):
        made = with_postings({})
        index = IndexDefinition("by_account", seq, ("account",), False, made.ids["_index_roots"])
        made.alter("postings", indexes=(index,))
        yield f"an index of block {seq}", _range(made.publish(), totals), Mismatch, "no provable index"


def indexed():
    return with_postings(journal=Journal(replicas=REPLICAS)).publish()


def statement(made, text, rows, *requests):
    parts = [changed(made.case("", each)._asdict(), "name", REMOVED) for each in requests]
    return made.prover.receipt(
        "statement", {"parts": parts}, statement=text, parameters=[], rows=rows, erased=0
    )


def verdict(members, policy=ALL, **more):
    return _check("verdict", text=json.dumps(members), policy=str(policy), **more)


def _statements():
    made, count = indexed(), "SELECT COUNT(*) AS n FROM postings"
    totals, rows = request_of(EVERYTHING), request_of(EVERYTHING, rows=True)
    true, part = statement(made, count, [{"n": 4}], totals), ("proof", "parts", 0)
    none = statement(made, "SELECT * FROM postings WHERE account = 'x'", [], rows)
    for name, lie, error, words in (
        ("no rows", changed(none, "rows", REMOVED), Malformed, "has the members"),
        ("no parts", changed(true, "proof.parts", []), Malformed, "parts"),
        ("an invalid table name", changed(true, (*part, "table"), "no name"), Malformed, "^proof: "),
        (
            "another table",
            true | {"statement": count.replace("postings", "drafts")},
            InvalidProof,
            "other tables",
        ),
        ("a wider total", true | {"statement": f"{count} WHERE account = 'eve'"}, InvalidProof, "answer"),
    ):
        yield f"a statement with {name}", verdict(lie), error, words
    huge = json.dumps(true).replace('"n": 4', f'"n": {"9" * 5_000}')
    yield "a statement with 5,000 digits", _check("verdict", text=huge, policy=str(ALL)), Malformed, "digits"
    demand = verdict(true, signers=[["postings", [ADA.verifier_key()]]])
    yield "a total where signatures are demanded", demand, errors.Unapproved, "totals"
    made.put("postings", {f"q{number}": {"account": f"x{number}", "amount": "1.00"} for number in range(33)})
    cut = statement(made.publish(), count, [{"n": 4}], rows | {"limit": 1})
    yield "a total of a proof that a limit has ended", verdict(cut), InvalidProof, "answer"


def cosigned(*lists):
    """The text of a cosigned answer, with these lists of tables. The first list is signed."""
    note = sealed(written({})).note
    text = answer_text(note.partition("\n\n")[0] + "\n", CLAIM, canonicalize(RESULT))
    lines = "".join(sign_answer(each, text) for each in (N0, N1))
    for place, tables in enumerate(lists):
        signers = () if place else (N0, N1)
        lines += tables_lines(tables, [sign_answer(each, tables_text(text, tables)) for each in signers])
    return answer_receipt(CLAIM, canonicalize(RESULT), note, lines).decode()


def _answers():
    true = json.dumps(json.loads(cosigned()))
    for name, text, words in (
        ("two lists of tables", cosigned(b'{"tables":[]}', b'{ "tables":[]}'), "two lists"),
        ("a list of tables that is not JSON", cosigned(b'{"tables":['), "list of tables"),
        ("a repeated list of tables", cosigned(b'{"tables":[{}],"tables":[]}'), "repeated"),
        ("a repeated member", true.replace('"erased": 1', '"erased": 0, "erased": 1'), "repeated"),
        ("a second text", true + "{}", "trailing"),
        ("unsigned digits", true.replace('"share": 1', '"share": 1.00000000000000000001'), "0001"),
    ):
        yield f"an answer with {name}", _check("answer", text=text, policy=TWO), Malformed, words


def _notes():
    def policy(*keys):
        lines = [f"witness w{place} {key}\n" for place, key in enumerate(keys)]
        return "".join([KEYS, *lines, "quorum none\n"])

    def key(name, material):
        key_id = sha256(f"{name}\n".encode() + material).hexdigest()[:8]
        return f"{name}+{key_id}+{b64encode(material).decode()}"

    for name, text, words in (
        ("a name with a space", policy(key("w\xa0w", b"\4" + bytes(32))), "not a verifier key"),
        ("a private key", policy("PRIVATE+KEY+" + key("w", b"\4" + bytes(32))), "key"),
        ("a key that is not base64", policy(key("w", b"\4" + bytes(32)) + "="), "base64"),
        ("a key of 31 bytes", policy(key("w", b"\4" + bytes(31))), "bytes of public key"),
    ):
        yield f"a policy with {name}", _check("policy", text=text), errors.InvalidPolicy, words
    journal = written({})
    true, note = claim(sealed(journal), "current"), journal.checkpoint()
    large = f"\u2014 other {b64encode(bytes(NOTE_SIZE_BYTES_MAX * 3 // 4)).decode()}\n"
    for name, line, words in (
        ("is too large", large, "bytes"),
        ("has a signature that is not base64", "\u2014 other AAAAAAAAA\n", "signature"),
        ("has a lone surrogate", "\u2014 \ud800 AAAAAAAA\n", "UTF-8"),
    ):
        shown = _check("checkpoint", note=note + line, policy=policy(), origin=KEY.name)
        yield f"a note that {name}", shown, errors.MalformedNote, words
    # The ids of these two keys collide.
    twins = [VerifierKey("w", COSIGNATURE_V1, sha256(seed).digest()) for seed in (b"129766", b"141208")]
    yield "two keys with one id", receipt("", None, true, policy(*twins)), errors.VerificationError, "id"
    stamp = {"size": journal.size, "root": journal.root().hex(), "path": [], "token": "BAA="}
    yield "a timestamp with another tag", true | {"timestamp": stamp}, errors.InvalidTimestamp, "timestamp"
