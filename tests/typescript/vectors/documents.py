"""Receipts and responses about documents of every fate, and lies made of true parts."""

import json
from base64 import b64encode

from stele.format.attachment import FileKeys, owner_part
from stele.rules.system import ATTACHMENTS_TABLE
from tests.typescript.vectors.builders import (
    CARS,
    REMOVED,
    block_claim,
    changed,
    claim,
    growth_path,
    receipt,
    rewrite_last,
    sealed,
    written,
)
from tests.typescript.vectors.judge import NEWER, REFUSED, VALID, Vector
from tests.verify.claims import ALL, receipts, sealed_sample
from tests.verify.journal import KEY, LEDGER, Write, at
from tests.verify.prover import Prover
from tests.verify.test_timestamp_tokens import Token

REVISION = "proof.document.revision"


def vectors():
    for number, each in enumerate(receipts(Prover(sealed_sample()))):
        yield receipt(f"sample {number}", VALID, each)
    for group in (_claims, _responses, _times, _erasures, _files, _bad_journals, _newer, _texts, _timestamps):
        yield from group()


def _claims():
    journal = written({"n": 0}, None, {"n": 2})
    journal.append([Write(CARS, f"car-{number}", {}) for number in range(60)])
    earlier = sealed(journal)
    journal.append([Write(CARS, "k", {"n": 3}), Write(CARS, "car-0", None)])
    prover = sealed(journal)
    current, history = claim(prover, "current"), claim(prover, "history")
    first, past = claim(prover, "revision", version=0), claim(prover, "as-of", as_of_seq=2)
    absent, deleted = claim(prover, "absence", "never"), claim(prover, "absence", "car-0")
    block, older = block_claim(prover, 7), history["proof"]["document"]["older"]
    true = {
        "current": current,
        "history": history,
        "revision": first,
        "past": past,
        "absent": absent,
        "deleted": deleted,
        "block": block,
    }
    yield from (receipt(name, VALID, each) for name, each in true.items())
    stale = changed(claim(earlier, "current"), "proof.checkpoint", prover.note)
    stale = changed(stale, "proof.seal.path", prover.block(earlier.size - 1)["path"])
    elsewhere = {"header": journal.blocks[2]["header"], "path": prover.block(2)["path"]}
    later = prover.as_of("cars", "k", 4)["document"]["successor"]
    for name, lie in {
        "an old revision as current": changed(current, REVISION, older[0]),
        "an old seal under a new checkpoint": changed(stale, f"{REVISION}.place", REMOVED),
        "the time of another block": changed(current, f"{REVISION}.place", elsewhere),
        "a revision without its path in the block": changed(first, f"{REVISION}.place", elsewhere),
        "a document as absent": current | {"kind": "absence"},
        "a hidden revision": changed(current, REVISION, REMOVED) | {"kind": "absence"},
        "the absence of another key": absent | {"key": "k"},
        "the absence of another table": claim(prover, "absence", table="boats") | {"table": "cars"},
        "a delete as current": deleted | {"kind": "current"},
        "a delete with data": changed(deleted, f"{REVISION}.data", {}),
        "data without salt": changed(current, f"{REVISION}.salt", REMOVED),
        "another version": first | {"version": 2},
        "a missing version": claim(prover, "revision", version=9),
        "the revision of another key": first | {"key": "car-1"},
        "another ledger of the cluster": current | {"ledger": "cluster/other"},
        "another ledger id": current | {"ledger_id": "00" * 16},
        "members of another kind": current | {"as_of_seq": 8},
        "a moment before the revision": past | {"as_of_seq": 1},
        "a moment after the successor": past | {"as_of_seq": 3},
        "a moment after the checkpoint": claim(prover, "as-of", as_of_seq=prover.size),
        "a successor that skips versions": changed(past, "proof.document.successor", later),
        "a hidden past": changed(past, REVISION, REMOVED),
        "a history with a gap": changed(history, "proof.document.older", older[::2]),
        "a history cut short": changed(history, "proof.document.older", older[:-1]),
        "a history out of order": changed(history, "proof.document.older", older[::-1]),
        "a block out of order": changed(block, "block.revisions", block["block"]["revisions"][::-1]),
        "a block of a fork": block | {"block": written({"n": 1}).blocks[2], "proof": prover.block(2)},
    }.items():
        yield receipt(name, REFUSED, lie)


def _response(name, expected, members, **question):
    inputs = {"text": json.dumps(members), "policy": str(ALL), "origin": KEY.name, "ledger_id": LEDGER.hex()}
    asked = {"question": {"table": "cars", "key": "k"} | question, "is_absence": "proof" not in members}
    return Vector(name, expected, "response", inputs | asked)


def _responses():
    prover = sealed(written({"n": 0}, {"n": 1}))
    proof, missing = prover.current("cars", "k"), prover.revision("cars", "k", 2)
    answer, old = prover.answer(proof), prover.answer(prover.revision("cars", "k", 0))
    yield _response("response", VALID, answer)
    yield _response("response with a version", VALID, old, version=0)
    yield _response("response with an old version", REFUSED, old)
    yield _response("response with invented signers", REFUSED, answer | {"signers": ["ada"]})
    yield _response("response with two documents", REFUSED, answer | {"proof": proof})
    yield _response("404 for a document", REFUSED, proof)
    yield _response(
        "404 for withheld content", REFUSED, changed(answer["proof"], "document.revision.salt", REMOVED)
    )
    yield _response("404 for a future version", VALID, missing, version=2)
    yield _response("404 for a written version", REFUSED, missing, version=1)
    not_yet = changed(prover.as_of("cars", "k", 2), "document.revision", REMOVED)
    for version, seq, expected in ((1, 2, VALID), (0, 2, REFUSED), (1, 3, REFUSED)):
        yield _response(
            f"404 for version {version} by block {seq}",
            expected,
            not_yet,
            version=version,
            moment={"seq": seq},
        )


def _times():
    journal = written({"n": 0}, {"n": 1})
    plain = sealed(journal)
    journal.seal()
    corrected = Prover(rewrite_last(journal, header={"corrections": [[4, at(2)]]}))
    for name, expected, prover, seq, time in (
        ("a time", VALID, plain, 2, at(2)),
        ("the successor's time", REFUSED, plain, 2, at(3)),
        ("a time before the revision", REFUSED, plain, 3, at(2)),
        ("a time after the checkpoint", VALID, plain, 3, at(99)),
        ("a corrected time", VALID, corrected, 3, at(2)),
        ("a time without its correction", REFUSED, corrected, 2, at(2)),
        ("30 February", REFUSED, plain, 3, "2099-02-30T00:00:00.000000Z"),
        ("a time in milliseconds", REFUSED, plain, 3, "2099-01-01T00:00:00.000Z"),
    ):
        members = prover.receipt("as-of", prover.as_of("cars", "k", seq), table="cars", key="k", as_of=time)
        yield receipt(f"as of {name}", expected, members)


def _erasures():
    named = {"table": CARS, "key": "k", "reason": "asked for", "versions": [[0, 1]]}
    for name, expected, erasure, kind in (
        ("erased", VALID, named, "erasure"),
        ("erasure of another version", REFUSED, named | {"versions": [[0, 0]]}, "erasure"),
        ("erasure of another key", REFUSED, named | {"key": "other"}, "erasure"),
        ("erasure in another table", REFUSED, named | {"table": "cars@9"}, "erasure"),
        ("erasure in a transaction", REFUSED, named, "tx"),
        ("newer erasure", NEWER, named | {"zone": 1}, "erasure"),
    ):
        journal = written({"n": 0}, {"n": 1})
        seq = journal.append([])
        prover = sealed(rewrite_last(journal, header={"kind": kind}, info={"erasure": erasure}))
        for block in journal.blocks[2:seq]:
            block["revisions"] = [{"leaf": block["revisions"][0]["leaf"]}]
        shown = changed(journal.blocks[seq], "revisions", REMOVED) | {"path": prover.block(seq)["path"]}
        for each in ("current", "history"):
            yield receipt(
                f"{name}, {each}", expected, changed(claim(prover, each), f"{REVISION}.erasure", shown)
            )


def _files():
    manifest = {"name": "a", "media_type": "text/plain", "size_bytes": 1, "sha256": "ab" * 32}
    for name, expected, owner, part in (
        ("with its document", VALID, Write(CARS, "k", {}), owner_part(1, "k")),
        ("with another document", REFUSED, Write(CARS, "other", {}), owner_part(1, "k")),
        ("with a delete", REFUSED, Write(CARS, "k", None), owner_part(1, "k")),
        ("under another key", REFUSED, Write(CARS, "k", {}), owner_part(1, "other")),
        ("under another table", REFUSED, Write(CARS, "k", {}), owner_part(2, "k")),
    ):
        journal = written({})
        table, key = journal.create_table(ATTACHMENTS_TABLE), FileKeys(part, "cd" * 16).manifest
        seq = journal.append([owner, Write(table, key, manifest | {"table": CARS, "key": "k"})])
        yield receipt(f"a file {name}", expected, block_claim(sealed(journal), seq))


def _bad_journals():
    for change in (
        {"leaf": {"prev_seq": None}},
        {"leaf": {"prev_seq": 1}},
        {"leaf": {"version": 2}},
        {"header": {"name": "x"}},
        {"header": {"at": "today"}},
        {"header": {"ledger": "00" * 16}},
    ):
        prover = sealed(rewrite_last(written({}, {}), **change))
        yield receipt(f"a signed journal with {change}", REFUSED, claim(prover, "history"))
    for entry in ({"name": "boats"}, {"created_seq": 2}, {"created_seq": 0}):
        yield receipt(f"a table with {entry}", REFUSED, claim(sealed(written(**entry)), "absence"))


def _newer():
    for part, members in (
        ("header", {"zone": 1}),
        ("header", {"kind": "merge"}),
        ("header", {"format": 2}),
        ("leaf", {"zone": 1}),
        ("leaf", {"op": "patch"}),
        ("info", {"zone": 1}),
    ):
        newer, true = sealed(rewrite_last(written({}), **{part: members})), sealed(written({}))
        claims = [] if part == "info" else [claim(newer, "current"), claim(newer, "revision", version=0)]
        for each in (block_claim(newer, 2), *claims):
            name = f"{part} with {members}, {each['kind']}"
            yield receipt(f"newer {name}", NEWER, each)
            yield receipt(f"tampered {name}", REFUSED, changed(each, "proof.checkpoint", true.note))
    for kind, expected in (("INT", VALID), ("UUID", NEWER)):
        prover = sealed(written({}, declaration={"fields": [{"name": "a", "type": kind}]}))
        yield receipt(f"a field of type {kind}", expected, claim(prover, "current"))
    yield receipt("newer receipt", NEWER, claim(sealed(written({})), "current") | {"receipt": 2})


def _texts():
    document = {"__proto__": {"a": 1}, "toJSON": 1, "max": 2**53 - 1, "none": None, "odd": "\ufffd"}
    members = claim(sealed(written(document | dict.fromkeys(["10", "9", "\uffff", "😀"], 1e21))), "current")
    text, path = json.dumps(members), members["proof"]["seal"]["path"]
    yield receipt("odd members", VALID, text)
    for name, old, new in (
        ("a repeated member", '"toJSON": 1', '"toJSON": 2, "toJSON": 1'),
        ("a repeated member with an escape", '"toJSON": 1', '"\\u0074oJSON": 2, "toJSON": 1'),
        ("a changed __proto__", '{"a": 1}', '{"a": 2}'),
        ("a __proto__ in a leaf", '"leaf": {', '"leaf": {"__proto__": {}, '),
        ("a constructor in a proof", '"proof": {', '"proof": {"constructor": 1, '),
        ("infinity for null", '"none": null', '"none": 1e999'),
        ("an integer that rounds", "1e+21", "1000000000000000000001"),
        ("a lone surrogate for U+FFFD", "\\ufffd", "\\ud800"),
        ("deep nesting", '"none": null', f'"none": {"[" * 20_000}{"]" * 20_000}'),
        ("base64 without padding", path, path.rstrip("=")),
        ("base64 with spaces", path, f"    {path}"),
        ("base64 with unused bits", path, f"{path[:-3]}{chr(ord(path[-3]) + 1)}=="),
        ("hex in capitals", LEDGER.hex(), LEDGER.hex().upper()),
    ):
        yield receipt(name, REFUSED, text.replace(old, new))


def _timestamps():
    journal = written({})
    earlier, later = sealed(journal), sealed(journal)
    head = {
        "size": later.size,
        "root": journal.root().hex(),
        "path": growth_path(journal, earlier.size, later.size),
    }
    text = later.note.partition("\n\n")[0] + "\n"
    for name, expected, stamped, more in (
        ("of a text", VALID, text, {}),
        ("of a note", VALID, later.note, {"note": later.note}),
        ("that lacks the signatures", REFUSED, text, {"note": later.note}),
        ("of another note", REFUSED, earlier.note, {"note": earlier.note}),
        ("without consistency", REFUSED, text, {"path": ["00" * 32]}),
        ("that is no DER", REFUSED, text, {"token": "MIT/////"}),
    ):
        timestamp = head | {"token": b64encode(Token(text=stamped).encoded()).decode()} | more
        yield receipt(f"timestamp {name}", expected, claim(earlier, "current") | {"timestamp": timestamp})
