"""Exports whose hashes and signatures are computed last, so that a fault breaks only one check."""

import json
from base64 import b64decode, b64encode
from copy import deepcopy
from hashlib import sha256

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from stele.format.canonical import canonicalize
from stele.format.merkle import leaf_hash, root_of_leaves
from stele.format.note import SigningKey, checkpoint_text, sign_note
from stele.format.signed_write import PASSKEY, SignerKey, challenge_of
from tests.verify import naive_map
from tests.verify.cosigning import cosign
from tests.verify.journal import KEY, LEDGER, NAME, at, to_line
from tests.verify.key_ledger import private

CATALOGUE = "$tables@0"
CARS = "cars@1"
REMOVED = object()

ADA, BEN = (SigningKey(name, private(name)) for name in ("ada", "ben"))
_PASSKEY = ec.derive_private_key(2027, ec.SECP256R1())
_SITE = sha256(b"console.example").digest()
_POINT = _PASSKEY.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)


class Draft:
    """A journal that starts with the table `cars`. `lines` computes each member whose value is `...`."""

    def __init__(self, **entry):
        self.head = {"export": 1, "ledger": LEDGER.hex(), "name": NAME, "from": 0}
        self.head |= {"to": ..., "size": ..., "checkpoint": ...}
        self.blocks, self._newest = [], {}
        self.shown = slice(None)
        self.key, self.cosigners = KEY, ()
        self.block("genesis", name=NAME, codec="json-rfc8785", hash_profile="rfc6962-sha256")
        self.entry(**entry)

    def block(self, kind, info=None, **members):
        seq = len(self.blocks)
        header = {"format": 1, "kind": kind, "seq": seq, "ledger": LEDGER.hex(), "at": at(seq)}
        header |= {"tx": _seeded("tx", seq)[:32], "prev": ..., "info": ...}
        header |= {"revision_count": ..., "revision_root": ..., **members}
        self.blocks.append({"header": header, "info": {"by": "ada", **(info or {})}, "revisions": []})
        return self

    def add(self, key="k", data=None, table=CARS, **members):
        """Add a revision to the last block: a deletion if there is no `data`."""
        seq, revisions = len(self.blocks) - 1, self.blocks[-1]["revisions"]
        version, prev_seq = self._newest.get((table, key), (-1, None))
        self._newest[table, key] = version + 1, seq
        leaf = {"table": table, "key": key, "version": version + 1, "prev_seq": prev_seq, "commitment": ...}
        leaf |= {"op": "delete" if data is None else "put", **members}
        content = {} if data is None else {"data": deepcopy(data)}
        revisions.append({"leaf": leaf, "salt": _seeded("salt", seq, len(revisions)), **content})
        return self

    def put(self, key="k", data=None, table=CARS, **members):
        return self.block("tx").add(key, data or {"n": len(self.blocks)}, table, **members)

    def delete(self):
        return self.block("tx").add()

    def entry(self, name="cars", **members):
        return self.put(name, {"name": name, "state": "active", "indexes": [], **members}, CATALOGUE)

    def alter(self, **members):
        return self.entry(created_seq=1, **members)

    def seal(self, **members):
        return self.block("seal", **{"state_root": ...} | members)

    def correct(self, time):
        correction = {"previous_at": self.blocks[-1]["header"]["at"], "reason": "wrong clocks"}
        return self.block("correction", {"correction": correction}, at=time)

    def withhold(self, key="k", table=CARS, versions=((0, 0),), **marks):
        for revision in (each for block in self.blocks for each in block["revisions"]):
            leaf = revision["leaf"]
            is_named = any(first <= leaf["version"] <= last for first, last in versions)
            if is_named and (leaf["table"], leaf["key"]) == (table, key):
                leaf["commitment"] = _commitment(revision)
                revision.clear()
                revision.update(leaf=leaf, **marks)
        return self

    def erase(self, key="k", table=CARS, versions=((0, 0),), *, is_marked=True, **info):
        if is_marked:
            self.withhold(key, table, versions, erased=len(self.blocks))
        erasure = {"table": table, "key": key, "versions": [*map(list, versions)], "reason": "asked"}
        return self.block("erasure", {"erasure": erasure, **info})

    def part(self, first, end):
        self.head |= {"from": first, "to": end}
        self.shown = slice(first, end)
        return self

    def signed_by(self, key, *cosigners):
        self.key, self.cosigners = key, cosigners
        return self

    def set(self, path, value):
        """Change the member at a path such as `head.name` or `2.header.seq`."""
        *steps, last = (int(step) if step.isdigit() else step for step in path.split("."))
        parent = {"head": self.head, **dict(enumerate(self.blocks))}
        for step in steps:
            parent = parent[step]
        if value is REMOVED:
            del parent[last]
        else:
            parent[last] = value
        return self

    def lines(self):
        head, blocks = deepcopy((self.head, self.blocks))
        hashes, rows = [], {}
        for seq, block in enumerate(blocks):
            header, info, leaves = block["header"], block["info"], []
            _fill(header, state_root=naive_map.root(rows).hex())
            for revision in block["revisions"]:
                leaf = revision["leaf"]
                _fill(leaf, commitment=_commitment(revision))
                _sign(
                    leaf, {name: leaf.get(name) for name in ("op", "table", "key", "version", "commitment")}
                )
                leaves.append(leaf_hash(canonicalize(leaf)))
                place = naive_map.key_hash(LEDGER, leaf["table"], leaf["key"])
                rows[place] = naive_map.row_tail(int(leaf["version"]), seq, leaves[-1])
            _sign(info, {"op": "erase", **(info.get("erasure") or {})})
            _fill(
                header,
                prev=hashes[-1].hex() if hashes else "0" * 64,
                info=sha256(canonicalize(info)).hexdigest(),
                revision_count=len(leaves),
                revision_root=root_of_leaves(leaves).hex(),
            )
            hashes.append(leaf_hash(canonicalize(header)))
        note = sign_note(checkpoint_text(self.key.name, len(hashes), root_of_leaves(hashes)), self.key)
        note += "".join(cosign(note, each, timestamp_s=1_795_000_001) for each in self.cosigners)
        _fill(head, to=len(blocks), size=len(blocks), checkpoint=note)
        return [head, *blocks[self.shown]]

    def __bytes__(self):
        return b"".join(map(to_line, self.lines()))


def signed(*keys, **limits):
    return {"signatures": [{"key": key.verifier_key(), "signature": ...} for key in keys], **limits}


def signed_by_passkey(flags=5):
    signature = {"key": str(SignerKey("eve", PASSKEY, _SITE + _POINT)), "signature": ..., "client_data": ...}
    return {"signatures": [signature | {"authenticator_data": _base64(_SITE + bytes([flags, 0, 0, 0, 0]))}]}


def _sign(parent, subject):
    members = parent.get("signed") or {}
    limits = {name: members[name] for name in ("expires", "nonce") if name in members}
    for each in members.get("signatures", ()):
        statement = {"statement": "stele.write/v1", "ledger": LEDGER.hex(), **subject, **limits}
        said = canonicalize(statement) + b"\n"
        if each.get("client_data") is ...:
            client = json.dumps({"type": "webauthn.get", "challenge": challenge_of(said)}).encode()
            message = b64decode(each["authenticator_data"]) + sha256(client).digest()
            signature = _PASSKEY.sign(message, ec.ECDSA(SHA256(), deterministic_signing=True))
            _fill(each, client_data=_base64(client))
        else:
            signature = (BEN if each.get("key") == BEN.verifier_key() else ADA).private_key.sign(said)
        _fill(each, signature=_base64(signature))


def _fill(members, **computed):
    members.update({name: value for name, value in computed.items() if members.get(name) is ...})


def _commitment(revision):
    payload = canonicalize(revision["data"]) if "data" in revision else b""
    return sha256(bytes.fromhex(revision.get("salt", "")) + payload).hexdigest()


def _seeded(*seed):
    return sha256(repr(seed).encode()).hexdigest()


def _base64(data):
    return b64encode(data).decode()
