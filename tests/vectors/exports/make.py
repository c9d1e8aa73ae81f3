"""Writes the vectors: `python -m tests.vectors.exports.make`.

An invalid vector has one fault. Its other hashes and signatures are correct.
"""

import gzip
import json
from hashlib import sha256
from typing import NamedTuple

import msgspec

from stele.format.canonical import canonicalize
from stele.format.note import SigningKey
from tests.typescript.vectors.trust import TWO
from tests.vectors.exports import FOLDER
from tests.vectors.exports.draft import ADA, BEN, CARS, CATALOGUE, REMOVED, Draft, signed, signed_by_passkey
from tests.vectors.receipts.make import flipped
from tests.verify.claims import REPLICAS
from tests.verify.journal import KEY, LEDGER, VERIFIER, at
from tests.verify.key_ledger import private
from tests.verify.test_index_roots import DECLARED, root

POLICIES = {
    "log-only": f"log {VERIFIER}\nquorum none\n",
    "majority": TWO,
    "other-ledger": f"log {SigningKey('cluster/$system', KEY.private_key).verifier_key()}\nquorum none\n",
}
OTHER_HASH = "ab" * 32
REVISION = "2.revisions.0"
DECLARATION = json.loads(msgspec.json.encode(DECLARED))
INDEX = {"name": "i", "created_seq": 3, "fields": ["account"], "unique": False}
INDEX |= {"roots": "_index_roots@2", "sum": "amount"}
HOLD = {"id": 3, "by": "ada", "key": "k", "reason": "lawsuit"}
FILES = "_stele_attachments@2"
FILE = f"1.{sha256(b'k').hexdigest()}.{'cd' * 16}"


class Vector(NamedTuple):
    """`breaks` names the check that an invalid export fails."""

    name: str
    export: Draft | bytes
    breaks: str | None = None
    policy: str | None = "log-only"


def plain():
    return Draft().put().seal()


def erased():
    return Draft().put().erase().seal()


def corrected():
    return Draft().put().correct(at(1)).seal(corrections=[[3, at(1)]])


def nested(levels):
    return {"a": nested(levels - 1) if levels > 1 else "\x01"}


def compressed(draft):
    # Stored blocks and a fixed header give the same bytes with every zlib.
    return bytes.fromhex("1f8b08000000000000ff") + gzip.compress(bytes(draft), compresslevel=0)[10:]


def attached():
    manifest = {"name": "a.txt", "media_type": "text/plain", "size_bytes": 5, "table": CARS, "key": "k"}
    manifest["sha256"] = sha256(b"hello").hexdigest()
    draft = Draft().entry("_stele_attachments", system=True)
    draft.put(f"u.{FILE}", manifest | {"principal": "ada"}, FILES)
    draft.put(f"c.{FILE}.0000", {"data": "aGVsbG8="}, FILES)
    return draft.put().add(f"m.{FILE}", manifest, FILES)


def indexed(**forged):
    draft = Draft(declaration=DECLARATION).entry("_index_roots", system=True)
    draft.alter(declaration=DECLARATION, indexes=[INDEX]).put("k", {"account": "a", "amount": 7})
    published = {"erased": 0, "root": root(draft.lines()[-1]["revisions"], 3), **forged}
    return draft.put("3", published, INDEX["roots"]).seal()


def concealed():
    terms = 'HOLD {"by":"ada","key":"k","reason":"lawsuit"}'
    opening = {"statements": [{"digest": OTHER_HASH, "text": terms}]}
    reason = f"concealed {sha256(canonicalize(opening)).hexdigest()}"
    draft = Draft().put().alter(holds=[HOLD | {"by": "", "key": "/", "reason": reason}], concealed_holds=True)
    return draft.set("3.info.statements", opening["statements"])


def never_created():
    entry = {"name": "boats", "state": "active", "indexes": [], "created_seq": 1}
    return Draft().put("boats", entry, CATALOGUE, version=1, prev_seq=1)


def with_reference():
    reference = {"name": "r", "fields": [["car"]], "table": "cars"}
    declaration = {"fields": [{"type": "STRING", "name": "car"}], "references": [reference]}
    return Draft().entry("trips", declaration=declaration)


def with_approvals():
    rule = {"operation": "put", "required": 2, "approvers": [ADA.verifier_key(), BEN.verifier_key()]}
    return Draft().alter(approvals={"since": 2, "rules": [rule]})


def valid():
    yield Vector("plain", plain())
    yield Vector("without a checkpoint", Draft().put().set("head.checkpoint", None), policy=None)
    yield Vector("cosigned", plain().signed_by(KEY, *REPLICAS[1:]), policy="majority")
    yield Vector("unknown cosigner", plain().signed_by(KEY, ADA))
    with_id = SigningKey(f"{KEY.name}.{LEDGER.hex()}", KEY.private_key)
    yield Vector("origin with id", plain().signed_by(with_id), policy="other-ledger")
    yield Vector("compressed", compressed(plain()))
    unusual = {"😀": [None, 1e21, 1.5, 1e-7, 100, 2**53 - 1], "\uffff": "\x1b\u2028\x85é", "": {}}
    draft = Draft().put("zoë", unusual).seal()
    yield Vector("unusual document", draft)
    loose = "\r\n \n".join(map(json.dumps, draft.lines())).replace("1.5,", "1.50,").replace("100,", "1e2,")
    yield Vector("loose text", loose.encode())
    yield Vector("64 levels", Draft().put("k", nested(64)).seal())
    yield Vector("history", plain().delete().put().add("k", {}).block("tx").seal())
    draft = Draft().block("tx", {"idempotency_key": "a", "statements": [{"digest": "", "text": "INSERT"}]})
    for number in range(13):
        draft.add(f"k{number}", {})
    yield Vector("split state map", draft.seal())
    yield Vector(
        "table created again", Draft().put().entry(state="dropped").entry().put(table="cars@4").seal()
    )
    yield Vector("restored table", Draft().entry(state="dropped").alter(undropped_seq=3).put().seal())
    yield Vector("erasure", erased())
    yield Vector(
        "erasure of two ranges", Draft().put().add("k", {}).add().erase(versions=[(0, 0), (2, 2)]).seal()
    )
    yield Vector("erasure in a dropped table", Draft().put().entry(state="dropped").erase().seal())
    yield Vector("erased but shown", Draft().put().erase(is_marked=False).seal())
    yield Vector("withheld", plain().withhold())
    yield Vector("attached file", attached().seal())
    yield Vector(
        "approved", with_approvals().put(signed=signed(ADA, BEN, expires=at(3), nonce="ab" * 16)).seal()
    )
    yield Vector("passkey", Draft().put(signed=signed_by_passkey()).seal())
    yield Vector(
        "signed erasure", Draft().put(signed=signed(ADA)).erase(signed=signed(BEN, expires=at(9))).seal()
    )
    yield Vector("provable index", indexed())
    yield Vector("released hold", Draft().put().alter(holds=[HOLD]).alter().erase().seal())
    yield Vector("concealed hold", concealed().seal())
    yield Vector("correction", corrected())
    yield Vector("replaced correction", corrected().correct(at(0)).seal(corrections=[[5, at(0)]]))
    yield Vector("partial start", erased().part(0, 3), policy=None)
    yield Vector("partial end", corrected().put().erase().alter().part(4, 8), policy=None)


def texts():
    text = bytes(plain())
    lines = text.splitlines(keepends=True)
    yield Vector("empty", b"\n", "file-form")
    yield Vector("truncated gzip", compressed(plain())[:-4], "file-form")
    yield Vector("repeated block", text + lines[-1], "block-extra")
    yield Vector("last block", b"".join(lines[:-1]), "block-missing")
    yield Vector(
        "rewritten history",
        bytes(Draft().put("other").seal().set("head.checkpoint", note_of(plain()))),
        "journal-root",
    )
    for breaks, name, old, new in (
        ("head-form", "repeated member", b'"from":0', b'"from":0,"from":0'),
        ("block-form", "repeated member", b'"seq":2', b'"seq":2,"s\\u0065q":2'),
        ("block-form", "count with a fraction", b'"seq":2', b'"seq":2.0'),
        ("block-form", "lone surrogate", b'"key":"k"', b'"key":"\\udc00"'),
        ("block-form", "unknown member", b'"salt":', b'"note":1,"salt":'),
        ("revision-form", "inexact number", b'"n":3', b'"n":3.00000000000000001'),
        ("commitment", "altered content", b'"n":3', b'"n":4'),
        ("info-hash", "altered principal", b'"by":"ada"', b'"by":"ben"'),
    ):
        yield Vector(name, text.replace(old, new, 1), breaks)


def note_of(draft):
    return draft.lines()[0]["checkpoint"]


def checkpoints():
    def forged(draft):
        start, _, signature = note_of(draft).rstrip().rpartition(" ")
        return draft.set("head.checkpoint", f"{start} {flipped(signature, -8)}\n")

    yield Vector("partial", plain().part(0, 2), "export-whole")
    yield Vector("forged", forged(plain()), "checkpoint-signature")
    yield Vector(
        "another key", plain().signed_by(SigningKey(KEY.name, private("eve"))), "checkpoint-signature"
    )
    yield Vector(
        "quorum and a forgery", forged(plain().signed_by(KEY, *REPLICAS)), "checkpoint-signature", "majority"
    )
    yield Vector(
        "one cosigner twice",
        plain().signed_by(KEY, REPLICAS[0], REPLICAS[0]),
        "checkpoint-quorum",
        "majority",
    )
    for name, origin in (("another ledger", "cluster/other"), ("another id", f"{KEY.name}.{'ab' * 16}")):
        yield Vector(
            name, plain().signed_by(SigningKey(origin, KEY.private_key)), "checkpoint-origin", "other-ledger"
        )
    with_id = SigningKey(f"{KEY.name}.{LEDGER.hex()}", KEY.private_key)
    yield Vector("ledger created again", plain().signed_by(with_id), "checkpoint-signature")


def members():
    for breaks, name, base, path, value in (
        ("head-form", "missing member", plain, "head.checkpoint", REMOVED),
        ("head-range", "beyond the size", plain, "head.to", 5),
        ("checkpoint-present", "null", plain, "head.checkpoint", None),
        ("checkpoint-form", "no last newline", plain, "head.checkpoint", note_of(plain())[:-1]),
        ("checkpoint-size", "later checkpoint", plain, "head.checkpoint", note_of(plain().seal())),
        ("block-form", "null member", plain, "2.info.idempotency_key", None),
        ("block-seq", "gap", plain, "3.header.seq", 4),
        ("block-ledger", "another id", plain, "2.header.ledger", "ab" * 16),
        ("block-link", "another hash", plain, "2.header.prev", OTHER_HASH),
        ("block-tx", "capitals", plain, "2.header.tx", "AB" * 16),
        ("block-time", "backwards", plain, "2.header.at", at(0)),
        ("block-time", "leap second", plain, "3.header.at", "2026-12-31T23:59:60.000000Z"),
        ("genesis", "another name", plain, "0.header.name", "other"),
        ("genesis", "second", plain, "2.header.kind", "genesis"),
        ("genesis", "name in a later block", plain, "2.header.name", "other"),
        ("seal-form", "corrections in a transaction", plain, "2.header.corrections", [[1, at(1)]]),
        ("seal-form", "no state root", plain, "3.header.state_root", REMOVED),
        ("seal-form", "empty corrections", plain, "3.header.corrections", []),
        ("seal-corrections", "hidden", corrected, "4.header.corrections", REMOVED),
        ("state-root", "another hash", plain, "3.header.state_root", OTHER_HASH),
        ("erasure-form", "no reason", erased, "3.info.erasure.reason", ""),
        ("erasure-form", "in a transaction", erased, "3.header.kind", "tx"),
        ("erasure-match", "names a seal", erased, f"{REVISION}.erased", 4),
        ("erasure-missing", "after the end", erased, f"{REVISION}.erased", 5),
        ("erasure-target", "unwritten version", erased, "3.info.erasure.versions", [[0, 1]]),
        ("erasure-signature", "expired", erased, "3.info.signed", signed(ADA, expires=at(2))),
        ("erasure-signature", "of a transaction", plain, "2.info.signed", signed(ADA)),
        ("correction", "another previous time", corrected, "3.info.correction.previous_at", at(9)),
        ("correction", "no reason", corrected, "3.info.correction.reason", ""),
        ("revision-count", "too high", plain, "2.header.revision_count", 2),
        ("revision-root", "another hash", plain, "2.header.revision_root", OTHER_HASH),
        ("revision-form", "put without data", plain, f"{REVISION}.data", REMOVED),
        ("revision-form", "data without salt", plain, f"{REVISION}.salt", REMOVED),
        ("revision-form", "erased with salt", erased, f"{REVISION}.salt", OTHER_HASH),
        ("revision-prev", "first version", plain, f"{REVISION}.leaf.prev_seq", 1),
        ("revision-signature", "one key twice", plain, f"{REVISION}.leaf.signed", signed(ADA, ADA)),
        ("revision-signature", "impostor", plain, f"{REVISION}.leaf.signed", signed(KEY)),
        ("revision-signature", "unverified user", plain, f"{REVISION}.leaf.signed", signed_by_passkey(1)),
        ("catalogue-entry", "another name", plain, "1.revisions.0.data.name", "boats"),
        ("revision-table", "never created", plain, f"{REVISION}.leaf.table", "boats@1"),
    ):
        yield Vector(name, base().set(path, value), breaks)


def parts():
    """In a whole journal, a later check would also find these faults."""
    for breaks, name, draft in (
        ("block-extra", "next block", plain().set("head.to", 3)),
        (
            "seal-form",
            "correction without a time",
            corrected().set("4.header.corrections", [[3, "noon"]]).part(4, 5),
        ),
        ("erasure-match", "names a seal in a part", plain().withhold(erased=3).seal().part(0, 4)),
        ("revision-form", "erased by its own block", plain().withhold(erased=2).part(0, 3)),
    ):
        yield Vector(name, draft, breaks, None)


def histories():
    for breaks, name, draft in (
        ("seal-form", "with a revision", plain().add("b", {})),
        ("correction", "not described", Draft().block("correction", at=at(0))),
        ("erasure-form", "touching ranges", Draft().put().add().erase(versions=[(0, 0), (1, 1)])),
        ("erasure-form", "with a revision", Draft().put().erase().add("b", {})),
        ("erasure-match", "another key", Draft().put().add("b", {}).withhold(erased=3).erase("b")),
        ("erasure-target", "catalogue", Draft().erase("cars", CATALOGUE, is_marked=False)),
        ("catalogue-alone", "with a document", Draft().add("k", {})),
        ("catalogue-entry", "invalid name", Draft().entry("two words")),
        ("catalogue-entry", "withheld", Draft().withhold("cars", CATALOGUE)),
        ("catalogue-order", "created twice", Draft().entry()),
        ("catalogue-order", "never created", never_created()),
        ("revision-table", "dropped", Draft().entry(state="dropped").put()),
        ("revision-version", "gap", Draft().put().put(version=2)),
        ("revision-version", "another block", Draft().put().put(prev_seq=1)),
        ("rule-table-change", "two changes", Draft().alter(retention={"keep_days": 1}, write_once_seq=2)),
        ("rule-declaration", "another type", Draft(declaration=DECLARATION).put("k", {"amount": "much"})),
        ("rule-reference", "no document", with_reference().put("t", {"car": "k"}, "trips@2")),
        ("rule-write-once", "second version", Draft(write_once_seq=1).put().put()),
        ("rule-approval", "one of two", with_approvals().put(signed=signed(ADA))),
        ("rule-retention", "early erasure", Draft().alter(retention={"keep_days": 9}).put().erase()),
        ("rule-hold", "erasure", concealed().erase()),
        ("rule-lifetime", "erased file", attached().erase(f"m.{FILE}", FILES)),
    ):
        yield Vector(name, draft.seal(), breaks)
    draft = Draft().correct(at(0)).add("k", {}).seal(corrections=[[2, at(0)]])
    yield Vector("with a revision", draft, "correction")
    draft = Draft(declaration=DECLARATION).alter(
        declaration=DECLARATION, indexes=[INDEX | {"created_seq": 2, "roots": CARS}]
    )
    yield Vector("no table of roots", draft, "rule-index-root")
    yield Vector("another root", indexed(root=OTHER_HASH), "rule-index-root")
    yield Vector("signed unknown member", plain().set("2.header.zone", 1), "newer")


def files():
    """The bytes of each file, by its path."""
    made, index = {f"policies/{name}.policy": text.encode() for name, text in POLICIES.items()}, []
    for group in (valid, texts, checkpoints, members, parts, histories):
        for name, export, breaks, policy in group():
            data, verdict = bytes(export), {None: "valid", "newer": "newer"}.get(breaks, "invalid")
            stem = (f"{breaks} {name}" if verdict == "invalid" else name).replace(" ", "-")
            path = f"{verdict}/{stem}.ndjson" + (".gz" if data.startswith(b"\x1f\x8b") else "")
            assert path not in made, path
            made[path] = data
            entry = {"file": path, "policy": policy and f"policies/{policy}.policy", "verdict": verdict}
            index.append(entry | {"breaks": breaks} if verdict == "invalid" else entry)
    return made | {"index.json": ("[\n" + ",\n".join(map(json.dumps, index)) + "\n]\n").encode()}


def written():
    return [path for pattern in ("*.json", "*/*.ndjson*", "*/*.policy") for path in FOLDER.glob(pattern)]


if __name__ == "__main__":
    contents = files()
    for old in written():
        old.unlink()
    for path, data in contents.items():
        (FOLDER / path).parent.mkdir(exist_ok=True)
        (FOLDER / path).write_bytes(data)
