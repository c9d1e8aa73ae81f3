"""Verify a Stele receipt without Stele.

    python examples/verify_receipt.py RECEIPT --policy FILE

This program follows docs/reference/formats.md and the standards that it cites. It shares no code with Stele,
and needs only the package `cryptography`. It checks receipts of documents, of absence, and of cosigned
answers. It does not check receipts of blocks or statements, signatures of authors, or timestamps.

Exit codes:
    0  The receipt is valid. The output says what it proves.
    6  The receipt is not valid. The output says why.
    2  No verdict: a file is unusable, or the receipt has a kind or a member that this program does not check.
"""

import argparse
import base64
import hashlib
import json
import math
import re
import sys
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PublicKey

Object = dict[str, Any]
Signatures = dict[tuple[str, bytes], bytes]


class InvalidError(Exception):
    """The receipt does not prove its claim."""


class UnsignedError(InvalidError):
    """The receipt lacks timely signatures of the policy's keys. Other former keys may have made them."""


class UncheckedError(Exception):
    """This program cannot decide whether the receipt is valid."""


def require(condition: object, reason: str) -> None:
    if not condition:
        raise InvalidError(reason)


# JSON and encodings (RFC 8785)

MAX_INTEGER = 2**53 - 1


def unique_members(pairs: list[tuple[str, Any]]) -> Object:
    result = dict(pairs)
    require(len(result) == len(pairs), "a JSON object has two members of the same name")
    return result


def canonical_number(number: float) -> str:
    """Write a number as ECMAScript does (RFC 8785, section 3.2.2.3)."""
    require(math.isfinite(number), "a number is not finite")
    if number == 0:
        return "0"
    shortest = Decimal(repr(number)).normalize()
    return format(shortest, "f" if -7 < shortest.adjusted() < 21 else "e")


def exact_integer(text: str) -> int | float:
    if abs(int(text)) <= MAX_INTEGER:
        return int(text)
    require(canonical_number(float(text)) == text, "a 64-bit float would round an integer")
    return float(text)


def exact_fraction(text: str) -> float:
    require(Decimal(repr(float(text))) == Decimal(text), "a 64-bit float would round a number")
    return float(text)


def parse_json(content: bytes) -> Any:
    value = json.loads(
        content.decode(),
        object_pairs_hook=unique_members,
        parse_int=exact_integer,
        parse_float=exact_fraction,
    )
    # This refuses lone surrogates and infinite numbers, also in members that are not hashed.
    canonical(value)
    return value


def nesting(value: Any) -> int:
    if isinstance(value, dict):
        return nesting(list(value.values()))
    return 1 + max(map(nesting, value), default=0) if isinstance(value, list) else 0


def canonical(value: Any) -> bytes:
    if isinstance(value, dict):
        names = sorted(value, key=lambda name: name.encode("utf-16-be"))
        return b"{" + b",".join(canonical(name) + b":" + canonical(value[name]) for name in names) + b"}"
    if isinstance(value, list):
        return b"[" + b",".join(canonical(element) for element in value) + b"]"
    if isinstance(value, float):
        return canonical_number(value).encode()
    return json.dumps(value, ensure_ascii=False).encode()


def check_members(
    value: Any, what: str, required: Object, optional: Object, unknown: type[Exception] = InvalidError
) -> None:
    """Check the names and types of an object's members. An unknown member raises `unknown`."""
    require(isinstance(value, dict), f"{what} is not an object")
    known = required | optional
    for name in value:
        if name not in known:
            raise unknown(f"{what} has the unknown member {name!r}")
    for name in required:
        require(name in value, f"{what} has no `{name}`")
    for name, member in value.items():
        require(isinstance(member, known[name]), f"`{name}` of {what} has the wrong type")
        if isinstance(member, int) and known[name] is not bool:
            require(not isinstance(member, bool) and member >= 0, f"`{name}` of {what} is not a count")


def parse_time(text: str, fraction: str = r"\.[0-9]{6}") -> int:
    """Check the form of a time, and return it in whole seconds since 1970."""
    form = "[0-9]{4}-[0-9]{2}-[0-9]{2}T([01][0-9]|2[0-3]):[0-9]{2}:[0-9]{2}" + fraction + "Z"
    require(re.fullmatch(form, text), f"{text!r} is not a time")
    return int(datetime.fromisoformat(text).replace(microsecond=0).timestamp())


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def from_hex(text: str, size: int) -> bytes:
    require(re.fullmatch("[0-9a-f]*", text) and len(text) == 2 * size, f"{text!r} is not {size} bytes in hex")
    return bytes.fromhex(text)


def from_base64(text: str) -> bytes:
    data = base64.b64decode(text, validate=True)
    require(base64.b64encode(data).decode() == text, "a text is not canonical base64")
    return data


def split(data: bytes, size: int) -> list[bytes]:
    require(len(data) % size == 0, f"{len(data)} bytes are not a multiple of {size}")
    return [data[start : start + size] for start in range(0, len(data), size)]


# Merkle trees (RFC 6962)


def leaf_hash(value: Object) -> bytes:
    return sha256(b"\x00" + canonical(value))


def tree_root(leaf: bytes, index: int, size: int, path: list[bytes]) -> bytes:
    """Compute the root that an audit path leads to (RFC 6962, section 2.1.1)."""
    require(index < size, "a leaf is outside its tree")
    if size == 1:
        require(not path, "an inclusion path is too long")
        return leaf
    require(path, "an inclusion path is too short")
    left_size = 1 << ((size - 1).bit_length() - 1)
    if index < left_size:
        return sha256(b"\x01" + tree_root(leaf, index, left_size, path[:-1]) + path[-1])
    return sha256(b"\x01" + path[-1] + tree_root(leaf, index - left_size, size - left_size, path[:-1]))


def path_root(value: Object, index: int, size: int, path: str) -> bytes:
    return tree_root(leaf_hash(value), index, size, split(from_base64(path), 32))


# Keys and policies (c2sp.org/signed-note, c2sp.org/tlog-policy)

ED25519 = 0x01
ED25519_COSIGNER = 0x04
ML_DSA_COSIGNER = 0x06


@dataclass(frozen=True)
class Key:
    name: str
    type: int
    public: bytes

    @property
    def id(self) -> bytes:
        return sha256(self.name.encode() + b"\n" + bytes([self.type]) + self.public)[:4]

    def verify(self, signature: bytes, message: bytes) -> None:
        try:
            if self.type == ML_DSA_COSIGNER:
                MLDSA44PublicKey.from_public_bytes(self.public).verify(signature, message)
            else:
                Ed25519PublicKey.from_public_bytes(self.public).verify(signature, message)
        except InvalidSignature:
            raise InvalidError(f"the signature of {self.name!r} is not valid") from None


@dataclass(frozen=True)
class FormerKeys:
    until: str
    log: Key
    replicas: list[Key]


@dataclass
class Policy:
    logs: list[Key] = field(default_factory=list)
    witnesses: dict[str, Key] = field(default_factory=dict)
    with_url: set[str] = field(default_factory=set)
    groups: dict[str, tuple[int, list[str]]] = field(default_factory=dict)
    quorum: str = ""
    former_keys: list[FormerKeys] = field(default_factory=list)
    # Only a policy that is derived from former keys has an end, in seconds since 1970.
    until: int | None = None

    def check_time(self, seconds: int) -> None:
        if self.until is not None and seconds > self.until + 300:
            raise UnsignedError("former keys signed after their time")

    def replicas(self, cluster: str) -> dict[str, Key]:
        return {
            name: key
            for name, key in self.witnesses.items()
            if name not in self.with_url and cluster_of(key.name) == cluster
        }

    def defines(self, name: str) -> bool:
        return name == "none" or name in self.witnesses or name in self.groups

    def is_met(self, name: str, signers: set[str]) -> bool:
        if name in self.groups:
            threshold, members = self.groups[name]
            return sum(self.is_met(member, signers) for member in members) >= threshold
        return name == "none" or name in signers


def cluster_of(name: str) -> str:
    return name.rpartition("/")[0]


def all_differ(values: list[Any]) -> bool:
    return len(set(values)) == len(values)


def parse_key(text: str, types: set[int]) -> Key:
    name, key_id, encoded = text.split("+", 2)
    data = from_base64(encoded)
    require(data and data[0] in types, f"the key {name} has the wrong type")
    key = Key(name, data[0], data[1:])
    size = 1312 if key.type == ML_DSA_COSIGNER else 32
    require(len(key.public) == size and key.id.hex() == key_id, f"the key {name} is damaged")
    return key


def parse_former_keys(words: list[str]) -> FormerKeys:
    until, log_key, *replica_keys = words
    parse_time(until, fraction="")
    log = parse_key(log_key, {ED25519})
    replicas = [parse_key(key, {ED25519_COSIGNER, ML_DSA_COSIGNER}) for key in replica_keys]
    require(log.name.endswith("/$system"), "a former log key is not named CLUSTER/$system")
    require(all_differ([key.name for key in replicas]), "two former keys have the same name")
    return FormerKeys(until, log, replicas)


def parse_policy(text: str) -> Policy:
    policy = Policy()
    for line in re.split("\r?\n", text):
        words = re.findall("[^ \t]+", line)
        match words:
            case ["#stele-former-keys", *rest]:
                policy.former_keys.append(parse_former_keys(rest))
            case _ if not words or words[0].startswith("#"):
                continue
            case ["log", key, *url] if len(url) <= 1:
                policy.logs.append(parse_key(key, {ED25519}))
            case ["witness", name, key, *url] if len(url) <= 1 and not policy.defines(name):
                policy.witnesses[name] = parse_key(key, {ED25519_COSIGNER, ML_DSA_COSIGNER})
                if url:
                    policy.with_url.add(name)
            case ["group", name, count, *members] if not policy.defines(name):
                threshold = 1 if count == "any" else len(members) if count == "all" else int(count)
                require(1 <= threshold <= len(members), f"the group {name} has an impossible threshold")
                require(all(map(policy.defines, members)), f"the group {name} has an unknown member")
                policy.groups[name] = (threshold, members)
            case ["quorum", name] if policy.defines(name) and not policy.quorum:
                policy.quorum = name
            case _:
                raise InvalidError(f"cannot use the line {line!r}")

    grouped = [member for _, members in policy.groups.values() for member in members]
    require(all_differ(["none", *grouped]), "a group lists `none`, or a name is listed twice")
    require(all_differ([key.public for key in policy.logs]), "two logs have the same key")
    require(all_differ([key.public for key in policy.witnesses.values()]), "two witnesses have the same key")
    keys = [*policy.logs, *policy.witnesses.values()]
    require(all_differ([(key.name, key.id) for key in keys]), "two keys have the same name and id")
    require(policy.quorum, "there is no quorum")
    return policy


def derive_policy(policy: Policy, former: FormerKeys) -> Policy | None:
    """Return the policy with the keys of one line of former keys, or None if the line is skipped."""
    cluster = cluster_of(former.log.name)
    logs = [key for key in policy.logs if cluster_of(key.name) == cluster]
    if not logs:
        return None
    replicas = policy.replicas(cluster)
    derived = Policy(
        logs=[Key(logs[0].name, ED25519, former.log.public)],
        witnesses={name: key for name, key in policy.witnesses.items() if name not in replicas},
        with_url=policy.with_url,
        groups=dict(policy.groups),
        quorum=policy.quorum,
        until=parse_time(former.until, fraction=""),
    )
    highest_type = max((key.type for key in replicas.values()), default=None)
    keys = {key.name: key for key in former.replicas if key.type == highest_type}

    of_all_replicas = [name for name, (_, members) in policy.groups.items() if set(members) == set(replicas)]
    if of_all_replicas and policy.quorum not in replicas:
        group = of_all_replicas[0]
        threshold = policy.groups[group][0] + max(0, len(keys) - len(replicas))
        if threshold > len(keys):
            return None
        # No name in a policy has a space, so these names are new.
        renamed = {f"{key.name} (former)": key for key in keys.values()}
        derived.witnesses |= renamed
        derived.groups[group] = (threshold, list(renamed))
    else:
        derived.witnesses |= {name: keys[key.name] for name, key in replicas.items() if key.name in keys}

    used = [derived.quorum] + [member for _, members in derived.groups.values() for member in members]
    if all(map(derived.defines, used)) and all_differ([key.public for key in derived.witnesses.values()]):
        return derived
    return None


# Checkpoints (c2sp.org/tlog-checkpoint, c2sp.org/tlog-cosignature)


@dataclass(frozen=True)
class Checkpoint:
    text: str
    origin: str
    size: int
    root: bytes


def without_ledger_id(origin: str) -> str:
    return re.sub(r"\.[0-9a-f]{32}$", "", origin)


def log_keys(policy: Policy, origin: str) -> list[Key]:
    named = [key for key in policy.logs if key.name == origin]
    if named:
        return named
    of_cluster = [key for key in policy.logs if cluster_of(key.name) == cluster_of(origin)]
    require(of_cluster, f"the policy has no log key for {origin!r}")
    for key in of_cluster:
        is_namesake = without_ledger_id(key.name) == without_ledger_id(origin)
        require(not is_namesake, "the policy is for another ledger of the same name")
    return [Key(origin, key.type, key.public) for key in of_cluster]


def parse_signatures(text: str) -> Signatures:
    """Return the first signature of each key, by the key's name and id."""
    require(text.endswith("\n"), "the signatures do not end with a newline")
    signatures: Signatures = {}
    for line in text[:-1].split("\n"):
        require(re.fullmatch(r"— [^\s+]+ \S+", line), "a signature line is malformed")
        _, name, encoded = line.split(" ")
        data = from_base64(encoded)
        require(len(data) > 4, f"the signature of {name!r} is too short")
        signatures.setdefault((name, data[:4]), data[4:])
    return signatures


def cosigned_message(key: Key, timestamp: int, checkpoint: Checkpoint) -> bytes:
    if key.type == ED25519_COSIGNER:
        return f"cosignature/v1\ntime {timestamp}\n{checkpoint.text}".encode()
    name = key.name.encode()
    origin = checkpoint.origin.encode()
    cosigner = bytes([len(name)]) + name + timestamp.to_bytes(8, "big")
    subtree = bytes([len(origin)]) + origin + bytes(8) + checkpoint.size.to_bytes(8, "big") + checkpoint.root
    return b"subtree/v1\n\x00" + cosigner + subtree


def parse_checkpoint(note: str) -> tuple[Checkpoint, Signatures]:
    require(len(note.encode()) <= 1_000_000, "the checkpoint is longer than 1,000,000 bytes")
    require(not re.search("[\x00-\x09\x0b-\x1f]", note), "the checkpoint has a control character")
    text, _, signature_lines = note.rpartition("\n\n")
    lines = text.split("\n")
    require(len(lines) >= 3 and all(lines), "the checkpoint lacks a line")
    require(re.fullmatch("0|[1-9][0-9]{0,18}", lines[1]), "the checkpoint's size is not a number")
    checkpoint = Checkpoint(text + "\n", lines[0], int(lines[1]), from_base64(lines[2]))
    require(len(checkpoint.root) == 32, "the checkpoint's root is not a hash")
    require(checkpoint.size < 2**63, "the checkpoint's size is too large")
    require(signature_lines.count("\n") <= 100, "the checkpoint has more than 100 signatures")
    return checkpoint, parse_signatures(signature_lines)


def verify_signatures(checkpoint: Checkpoint, signatures: Signatures, policy: Policy) -> set[str]:
    """Verify the signatures of the log and the witnesses, and return the cosigners."""
    signers = [key for key in log_keys(policy, checkpoint.origin) if (key.name, key.id) in signatures]
    if not signers:
        raise UnsignedError("no log key of the policy has signed the checkpoint")
    for key in signers:
        key.verify(signatures[key.name, key.id], checkpoint.text.encode())

    cosigners = set()
    for name, key in policy.witnesses.items():
        if signature := signatures.get((key.name, key.id)):
            timestamp = int.from_bytes(signature[:8], "big")
            require(timestamp < 2**63, f"the cosignature of {key.name!r} has an impossible time")
            key.verify(signature[8:], cosigned_message(key, timestamp, checkpoint))
            policy.check_time(timestamp)
            cosigners.add(name)
    return cosigners


def verify_checkpoint(note: str, ledger: str, policy: Policy) -> Checkpoint:
    checkpoint, signatures = parse_checkpoint(note)
    require(checkpoint.origin == ledger, "the checkpoint is of another ledger")
    if not policy.is_met(policy.quorum, verify_signatures(checkpoint, signatures, policy)):
        raise UnsignedError("the checkpoint's cosigners are not a quorum")
    return checkpoint


# The state map

BUCKET_ROWS = 12
EMPTY_NODE = bytes(32)


@dataclass(frozen=True)
class Row:
    version: int
    seq: int
    leaf_hash: bytes


def key_hash(ledger_id: str, table_id: str, key: str) -> bytes:
    table = table_id.encode()
    return sha256(b"\x04" + from_hex(ledger_id, 16) + len(table).to_bytes(4, "big") + table + key.encode())


def first_bits(hashed: bytes, count: int) -> int:
    return int.from_bytes(hashed, "big") >> (256 - count)


def all_siblings(state: Object) -> list[bytes]:
    """Return three siblings for each level, including those that the proof omits."""
    count = 3 * state["bucket_depth"] // 2
    given = split(from_base64(state["siblings"]), 32)
    require(EMPTY_NODE not in given, "a state proof lists an empty sibling")
    bits = "0" * count
    if "empty" in state:
        bits = "".join(f"{byte:08b}" for byte in from_base64(state["empty"]))
        require(len(bits) == (count + 7) // 8 * 8, "`empty` has the wrong length")
        require("1" in bits[:count] and "1" not in bits[count:], "`empty` has the wrong bits")
    require(bits[:count].count("0") == len(given), "a state proof has the wrong number of siblings")
    require(not bits.startswith("111"), "a state proof's bucket has no sibling")
    return [EMPTY_NODE if bit == "1" else given.pop(0) for bit in bits[:count]]


def verify_state(state: Object, hashed: bytes, state_root: str) -> Row | None:
    """Return the row of a key hash, or None if the key never existed."""
    check_members(state, "a state proof", {"bucket_depth": int, "rows": str, "siblings": str}, {"empty": str})
    depth = state["bucket_depth"]
    require(depth % 2 == 0 and depth <= 256, "a state proof has an impossible depth")
    rows = split(from_base64(state["rows"]), 80)
    hashes = [row[:32] for row in rows]
    require(len(rows) <= BUCKET_ROWS, "a bucket has too many rows")
    require(hashes == sorted(set(hashes)), "a bucket's rows are not in order")
    for other in hashes:
        require(first_bits(other, depth) == first_bits(hashed, depth), "a row is in the wrong bucket")

    node = sha256(b"\x02" + bytes([depth // 2]) + b"".join(rows)) if rows else EMPTY_NODE
    siblings = all_siblings(state)
    for level in range(depth // 2):
        children = siblings[3 * level : 3 * level + 3]
        children.insert(first_bits(hashed, depth - 2 * level) % 4, node)
        node = sha256(b"\x03" + b"".join(children))
    require(node.hex() == state_root, "a state proof does not lead to the seal's state root")

    if hashed not in hashes:
        return None
    row = rows[hashes.index(hashed)]
    return Row(int.from_bytes(row[32:40], "big"), int.from_bytes(row[40:48], "big"), row[48:])


# Blocks and revisions

CATALOGUE = "$tables@0"
BLOCK_KINDS = ("genesis", "tx", "seal", "erasure", "correction")
HEADER = {
    "format": int,
    "kind": str,
    "ledger": str,
    "tx": str,
    "seq": int,
    "at": str,
    "prev": str,
    "revision_count": int,
    "revision_root": str,
    "info": str,
}
LEAF = {"table": str, "key": str, "version": int, "op": str, "prev_seq": int | None, "commitment": str}
INFORMATION = {"by": object, "idempotency_key": str, "statements": list, "correction": dict, "qldb": str}
CONTENT = {"salt": str, "data": dict, "erasure": dict}


@dataclass
class Log:
    """A verified checkpoint, with the header of its seal once that is verified."""

    policy: Policy
    checkpoint: Checkpoint
    ledger_id: str
    seal: Object | None = None


@dataclass
class Revision:
    """A leaf that is proved to be in block `seq`. Its time `at` is known only from a place."""

    leaf: Object
    seq: int
    at: str | None
    data: Object | None = None
    erasure: Object | None = None


def verify_header(log: Log, header: Object, path: str, kind: str) -> None:
    require(type(header.get("seq")) is int and header["seq"] >= 0, "a header has no `seq`")
    root = path_root(header, header["seq"], log.checkpoint.size, path)
    require(root == log.checkpoint.root, f"block {header['seq']} is not in the checkpoint")
    if header.get("format") != 1 or header.get("kind") not in BLOCK_KINDS:
        raise UncheckedError("a header has a newer format or kind")
    require(header["kind"] == kind, f"block {header['seq']} is not of the kind `{kind}`")
    require(not header.keys() & {"name", "codec", "hash_profile"}, "a header has members of a genesis block")
    if kind == "seal":
        check_members(header, "a seal", HEADER | {"state_root": str}, {"corrections": list}, UncheckedError)
    else:
        require(not header.keys() & {"state_root", "corrections"}, "a header has members of a seal")
        check_members(header, "a header", HEADER, {}, UncheckedError)
    require(header["ledger"] == log.ledger_id, "a block is of another ledger")
    require(len(canonical(header)) < 4096, "a header is too large")
    parse_time(header["at"])


def verify_seal(log: Log, seal: Object) -> None:
    check_members(seal, "the seal", {"header": dict, "path": str}, {})
    header = seal["header"]
    verify_header(log, header, seal["path"], "seal")
    require(header["seq"] == log.checkpoint.size - 1, "the seal is not the checkpoint's last block")
    require(header.get("corrections") != [], "the seal has an empty list of corrections")
    last_seq, last_time = -1, ""
    for seq, time in header.get("corrections", []):
        parse_time(time)
        require(type(seq) is int and last_seq < seq < header["seq"], "a correction's block is out of order")
        require(last_time < time, "a correction's time is out of order")
        last_seq, last_time = seq, time
    log.policy.check_time(parse_time(header["at"]))
    log.seal = header


def verify_leaf(log: Log, shown: Object, table_id: str, key: str, row: Row | None) -> Revision:
    """Check that a leaf is in the log: by its place, by the state map's row, or by both."""
    leaf = shown["leaf"]
    place = shown.get("place")
    if place is not None:
        check_members(place, "a place", {"header": dict, "path": str}, {"index": int, "leaf_path": str})
        header = place["header"]
        verify_header(log, header, place["path"], "tx")
        if row is None or "index" in place or "leaf_path" in place:
            require("index" in place and "leaf_path" in place, "a place lacks `index` or `leaf_path`")
            root = path_root(leaf, place["index"], header["revision_count"], place["leaf_path"])
            require(root.hex() == header["revision_root"], "a revision is not in its block")
        revision = Revision(leaf, header["seq"], header["at"])
    elif row is not None:
        revision = Revision(leaf, row.seq, None)
    else:
        raise InvalidError("a revision has no place")
    if row is not None:
        found = Row(leaf.get("version"), revision.seq, leaf_hash(leaf))
        require(found == row, "the revision is not the newest in the state map")

    if "signed" in leaf:
        raise UncheckedError("a revision has signatures of authors or approvers")
    check_members(leaf, "a leaf", LEAF, {}, UncheckedError)
    require(leaf["table"] == table_id and leaf["key"] == key, "a revision is of another document")
    if leaf["op"] not in ("put", "delete"):
        raise UncheckedError("a revision has a newer operation")
    require((leaf["prev_seq"] is None) == (leaf["version"] == 0), "`prev_seq` does not fit the version")
    require((leaf["prev_seq"] or 0) <= revision.seq, "a revision precedes its previous version")
    return revision


def erases(erasure: Object, revision: Revision) -> bool:
    terms = erasure["info"]["erasure"]
    leaf = revision.leaf
    return (
        erasure["header"]["seq"] > revision.seq
        and (terms["table"], terms["key"]) == (leaf["table"], leaf["key"])
        and any(first <= leaf["version"] <= last for first, last in terms["versions"])
    )


def verify_erasure(log: Log, erasure: Object, revision: Revision) -> None:
    check_members(erasure, "an erasure", {"header": dict, "info": dict, "path": str}, {})
    verify_header(log, erasure["header"], erasure["path"], "erasure")
    info = erasure["info"]
    require(sha256(canonical(info)).hex() == erasure["header"]["info"], "an erasure is not in its block")
    if "signed" in info:
        raise UncheckedError("an erasure has signatures of approvers")
    check_members(info, "an erasure's information", {"erasure": dict}, INFORMATION, UncheckedError)
    terms = {"table": str, "key": str, "versions": list, "reason": str}
    check_members(info["erasure"], "an erasure", terms, {}, UncheckedError)
    require(erases(erasure, revision), "the erasure does not cover the revision")


def verify_revision(log: Log, shown: Object, table_id: str, key: str, row: Row | None = None) -> Revision:
    """Check a leaf and its content, which is shown, erased or withheld."""
    check_members(shown, "a revision", {"leaf": dict}, {"place": dict} | CONTENT)
    revision = verify_leaf(log, shown, table_id, key, row)
    if revision.at is not None and table_id != CATALOGUE:
        log.policy.check_time(parse_time(revision.at))
    if "salt" in shown or "data" in shown:
        require("salt" in shown and "erasure" not in shown, "a revision's content lacks a salt, or is erased")
        require(("data" in shown) == (revision.leaf["op"] == "put"), "`data` does not fit the operation")
        require(nesting(shown.get("data")) <= 64, "a document is more than 64 levels deep")
        document = canonical(shown["data"]) if "data" in shown else b""
        commitment = sha256(from_hex(shown["salt"], 32) + document)
        require(commitment.hex() == revision.leaf["commitment"], "the content differs from its commitment")
        revision.data = shown.get("data")
    elif "erasure" in shown:
        verify_erasure(log, shown["erasure"], revision)
        revision.erasure = shown["erasure"]
    return revision


# Claims about one key, in a table or in the catalogue


def follows(later: Revision, earlier: Revision) -> bool:
    return bool(
        later.leaf["version"] == earlier.leaf["version"] + 1 and later.leaf["prev_seq"] == earlier.seq
    )


def verify_newest(log: Log, entry: Object, table_id: str, key: str) -> Revision | None:
    """Return the key's newest revision as of the seal, or None if the key was never written."""
    check_members(entry, "an entry", {"state": dict}, {"revision": dict})
    if log.seal is None:
        raise InvalidError("a state proof needs the seal")
    row = verify_state(entry["state"], key_hash(log.ledger_id, table_id, key), log.seal["state_root"])
    require((row is not None) == ("revision" in entry), "the state map disagrees on whether the key exists")
    if row is None:
        return None
    require(row.seq < log.seal["seq"], "a revision is later than the seal")
    return verify_revision(log, entry["revision"], table_id, key, row)


def verify_history(log: Log, entry: Object, table_id: str, key: str) -> list[Revision]:
    """Return all revisions of the key, newest first."""
    check_members(entry, "an entry", {"state": dict}, {"revision": dict, "older": list})
    newest = verify_newest(log, {name: entry[name] for name in entry if name != "older"}, table_id, key)
    if newest is None:
        require(not entry.get("older"), "a key that was never written has older revisions")
        return []
    history = [newest]
    erasure = newest.erasure
    for shown in entry.get("older", []):
        revision = verify_revision(log, shown, table_id, key)
        require(follows(history[-1], revision), "the history has a gap")
        erasure = revision.erasure or erasure
        if erasure and "salt" not in shown and erases(erasure, revision):
            revision.erasure = erasure
        history.append(revision)
    require(history[-1].leaf["version"] == 0, "the history does not reach version 0")
    return history


def is_written_by(log: Log, revision: Revision, moment: int | str) -> bool:
    """Tell whether a revision was written by a moment, which is a block's number or a time."""
    if isinstance(moment, int):
        return revision.seq <= moment
    if revision.at is None or log.seal is None:
        raise InvalidError("a claim about a time needs the seal, and the revision's place")
    corrections = log.seal.get("corrections", [])
    return revision.at <= moment or any(seq > revision.seq and time <= moment for seq, time in corrections)


def verify_as_of(log: Log, entry: Object, table_id: str, key: str, moment: int | str) -> Revision | None:
    """Return the key's newest revision at a moment, or None if the key was not yet written."""
    revision = None
    if "state" in entry:
        revision = verify_newest(log, entry, table_id, key)
    else:
        check_members(entry, "an entry", {"successor": dict}, {"revision": dict})
        check_members(entry["successor"], "a successor", {"leaf": dict, "place": dict}, {})
        successor = verify_leaf(log, entry["successor"], table_id, key, None)
        require(not is_written_by(log, successor, moment), "the successor was already written")
        if "revision" in entry:
            revision = verify_revision(log, entry["revision"], table_id, key)
            require(follows(successor, revision), "the successor does not follow the revision")
        else:
            require(successor.leaf["version"] == 0, "the successor is not the first revision")
    require(revision is None or is_written_by(log, revision, moment), "the revision was not yet written")
    return revision


# Receipts of documents

KINDS: dict[str, Object] = {
    "current": {},
    "absence": {},
    "revision": {"version": int},
    "history": {},
    "as-of": {"as_of_seq": int},
}


def check_names(table: str, key: str) -> None:
    require(re.fullmatch("[A-Za-z0-9_][A-Za-z0-9_-]{0,127}", table), f"{table!r} is not a table's name")
    require(1 <= len(key.encode()) <= 512, "the key is empty or longer than 512 bytes")
    require(not re.search(r"[\x00-\x1f\x7f-\x9f/]", key) and key not in (".", ".."), f"{key!r} is not a key")


def verify_table(log: Log, entry: Object, name: str, moment: int | str | None) -> tuple[str | None, bool]:
    """Return the id of the table with this name, if any, and whether the table is active."""
    if moment is None:
        revision = verify_newest(log, entry, CATALOGUE, name)
    else:
        revision = verify_as_of(log, entry, CATALOGUE, name, moment)
    if revision is None:
        return None, False
    table = revision.data
    if table is None:
        raise InvalidError("the table's entry has no `data`")
    require(table.get("name") == name, "the table's entry has another name")
    require(table.get("state") in ("active", "dropped"), "the table is neither active nor dropped")
    if "approvals" in table:
        raise UncheckedError("the table has rules for signatures")

    is_active = table["state"] == "active"
    if is_active and "created_seq" not in table:
        return f"{name}@{revision.seq}", True
    previous = revision.leaf["prev_seq"] or 0
    created = table.get("created_seq", previous)
    require(type(created) is int and 0 < created <= previous, "the table has an impossible `created_seq`")
    return f"{name}@{created}", is_active


def verify_claim(log: Log, receipt: Object, moment: int | str | None) -> list[Revision]:
    """Return the revisions that the receipt proves. There are none if the document was not written."""
    kind, key, entry = receipt["kind"], receipt["key"], receipt["proof"]["document"]
    table_id, is_active = verify_table(log, receipt["proof"]["table"], receipt["table"], moment)
    if table_id is None or not (is_active or kind in ("revision", "history")):
        require(entry == {}, "the proof shows a document of a table that does not exist")
        require(kind not in ("current", "revision"), "the table does not exist")
        return []
    if kind == "history":
        return verify_history(log, entry, table_id, key)
    if kind == "revision":
        check_members(entry, "an entry", {"revision": dict}, {})
        requested = verify_revision(log, entry["revision"], table_id, key)
        require(requested.leaf["version"] == receipt["version"], "the revision has another version")
        return [requested]
    if moment is not None:
        revision = verify_as_of(log, entry, table_id, key, moment)
    else:
        revision = verify_newest(log, entry, table_id, key)
        exists = revision is not None and revision.leaf["op"] == "put"
        require(exists == (kind == "current"), f"the document {'exists' if exists else 'does not exist'}")
    return [revision] if revision else []


def describe(revision: Revision) -> str:
    if revision.leaf["op"] == "delete":
        content = "deleted"
    elif revision.data is not None:
        content = json.dumps(revision.data)
    elif revision.erasure is not None:
        content = f"erased in block {revision.erasure['header']['seq']}"
    else:
        content = "the content is withheld, and not proved"
    return f"version {revision.leaf['version']}, block {revision.seq}: {content}"


def verify_document_receipt(receipt: Object, policy: Policy) -> list[str]:
    if "timestamp" in receipt:
        raise UncheckedError("the receipt has an RFC 3161 timestamp")
    common = {"receipt": int, "kind": str, "ledger": str, "ledger_id": str, "table": str, "key": str}
    specific = {"as_of": str} if receipt["kind"] == "as-of" and "as_of" in receipt else KINDS[receipt["kind"]]
    check_members(receipt, "the receipt", common | specific | {"proof": dict}, {})
    check_names(receipt["table"], receipt["key"])
    proof = receipt["proof"]
    check_members(proof, "the proof", {"checkpoint": str, "document": dict, "table": dict}, {"seal": dict})

    checkpoint = verify_checkpoint(proof["checkpoint"], receipt["ledger"], policy)
    log = Log(policy, checkpoint, receipt["ledger_id"])
    if "seal" in proof:
        verify_seal(log, proof["seal"])
    if "as_of" in receipt:
        parse_time(receipt["as_of"])
    require(receipt.get("as_of_seq", 0) < log.checkpoint.size, "`as_of_seq` is beyond the checkpoint")
    moment = receipt.get("as_of", receipt.get("as_of_seq"))
    revisions = verify_claim(log, receipt, moment)

    report = [f"{name}: {json.dumps(receipt[name])}" for name in common | specific if name != "receipt"]
    report.append(f"checkpoint: {log.checkpoint.size} blocks")
    if log.seal is not None:
        report.append(f"sealed at: {log.seal['at']}; nothing is proved about later times")
    return report + ([describe(revision) for revision in revisions] or ["there is no such document"])


# Cosigned answers

CLAIM = {
    "receipt": int,
    "kind": str,
    "ledger": str,
    "ledger_id": str,
    "dialect": str,
    "statement": str,
    "parameters": list,
    "read_seq": int,
    "at": str,
    "sealed_at": str,
    "warnings": list,
    "erased": int,
}
CLAIM_OPTIONAL = {
    "types": dict,
    "strict": bool,
    "as_of": str,
    "parameter_types": list,
    "time_zone": str,
    "interval_style": str,
    "column_types": list,
}


def replica_policy(policy: Policy, cluster: str) -> Policy:
    """Reduce the policy's quorum to the replicas of a cluster."""
    replicas = Policy(witnesses=policy.replicas(cluster), quorum=policy.quorum)
    # A group names only earlier groups, so one pass suffices.
    for name, (threshold, members) in policy.groups.items():
        remaining = [member for member in members if replicas.defines(member)]
        if remaining:
            replicas.groups[name] = (min(threshold, len(remaining)), remaining)
    require(policy.quorum != "none" and replicas.defines(policy.quorum), "the policy's quorum has no replica")
    return replicas


def replica_signers(replicas: Policy, signatures: Signatures, prefix: str, message: bytes) -> set[str]:
    """Return the replicas that have a line named `prefix` and their key's name. Each must be valid."""
    signers = set()
    for name, key in replicas.witnesses.items():
        if signature := signatures.get((prefix + key.name, key.id)):
            key.verify(signature, message)
            signers.add(name)
    return signers


def verify_tables(replicas: Policy, signatures: Signatures, answer: bytes) -> list[Object] | None:
    """Return the tables that the statement read, or None if no quorum has signed a list."""
    # The list has no key id, so the four bytes that were taken for one belong to it.
    lists = [start + rest for (name, start), rest in signatures.items() if name == "stele.tables/v1"]
    if not lists:
        return None
    require(len(lists) == 1, "the answer has two lists of tables")
    message = f"stele.tables/v1\n{sha256(answer).hex()}\n{sha256(lists[0]).hex()}\n".encode()
    signers = replica_signers(replicas, signatures, "stele.tables/v1:", message)
    if not replicas.is_met(replicas.quorum, signers):
        return None
    listed = parse_json(lists[0])
    check_members(listed, "the list of tables", {"tables": list}, {}, UncheckedError)
    for table in listed["tables"]:
        check_members(table, "a listed table", {"id": str, "block": int}, {"from_block": int}, UncheckedError)
    return list(listed["tables"])


def verify_cosigned_receipt(receipt: Object, policy: Policy) -> list[str]:
    require(nesting(receipt) <= 64, "the answer is more than 64 levels deep")
    proof = receipt["proof"]
    check_members(proof, "the proof", {"checkpoint": str, "signatures": str}, {})
    checkpoint = verify_checkpoint(proof["checkpoint"], receipt["ledger"], policy)

    result = {name: receipt[name] for name in ("columns", "rows", "row_types") if name in receipt}
    claim = {name: receipt[name] for name in receipt if name not in result and name != "proof"}
    hashes = f"{sha256(canonical(claim)).hex()}\n{sha256(canonical(result)).hex()}\n"
    message = f"stele.answer/v1\n{checkpoint.text}{hashes}".encode()

    signatures = parse_signatures(proof["signatures"])
    require(len(signatures) == proof["signatures"].count("\n"), "a key has signed the answer twice")
    replicas = replica_policy(policy, cluster_of(checkpoint.origin))
    signers = replica_signers(replicas, signatures, "", message)
    if not replicas.is_met(replicas.quorum, signers):
        raise UnsignedError("the answer's signers are not a quorum of replicas")

    check_members(claim, "the claim", CLAIM, CLAIM_OPTIONAL, UncheckedError)
    check_members(result, "the result", {"columns": list, "rows": list}, {"row_types": dict})
    require(claim["read_seq"] < checkpoint.size, "`read_seq` is beyond the checkpoint")
    policy.check_time(parse_time(claim["at"]))
    policy.check_time(parse_time(claim["sealed_at"]))
    if claim["dialect"] == "postgres":
        require(len(claim.get("column_types", [])) == len(result["columns"]), "a column has no type")
    tables = verify_tables(replicas, signatures, message)

    report = [f"the replicas {', '.join(sorted(signers))} vouch for this answer; it is not recomputed"]
    report.append(
        "the receipt does not record its tables" if tables is None else f"tables: {json.dumps(tables)}"
    )
    if re.search(r'\bchanges"?\s*(\(|/\*|--)', claim["statement"], re.IGNORECASE):
        report.append(
            "changes() covers only documents in the listed tables, not other tables or acts such as DROP"
            if tables
            else "warning: without its tables, a receipt of changes() proves no absence of changes"
        )
    return report + [f"{name}: {json.dumps(value)}" for name, value in (claim | result).items()]


# The command

MIB = 2**20


def verify_signed_by(receipt: Object, policy: Policy) -> list[str]:
    """Verify a receipt with the policy's keys or, if their signatures are missing, with former keys."""
    verify = verify_cosigned_receipt if receipt["kind"] == "cosigned" else verify_document_receipt
    try:
        return verify(receipt, policy)
    except UnsignedError as error:
        failure = error
    for former in sorted(policy.former_keys, key=lambda line: line.until, reverse=True):
        derived = derive_policy(policy, former)
        if derived is None:
            continue
        try:
            return [
                f"signed with former keys, which were valid until {former.until}",
                *verify(receipt, derived),
            ]
        except UnsignedError as error:
            failure = UnsignedError(f"{failure}; with the keys until {former.until}, {error}")
    raise failure


def verify_receipt(content: bytes, policy: Policy) -> list[str]:
    """Return the lines that say what a receipt proves."""
    require(len(content) <= 200 * MIB, "the receipt is larger than 200 MiB")
    receipt = parse_json(content)
    require(isinstance(receipt, dict) and type(receipt.get("receipt")) is int, "the file is not a receipt")
    number, kind = receipt["receipt"], receipt["kind"]
    known_number = 3 if kind == "cosigned" else 1
    if number > known_number or kind in ("block", "statement"):
        raise UncheckedError(f"the receipt has the kind {kind!r} and the format {number}")
    require(number == known_number, f"a receipt of this kind cannot have the format {number}")
    if kind != "cosigned":
        require(kind in KINDS, f"there is no kind {kind!r}")
        require(len(content) <= 64 * MIB, "the receipt is larger than 64 MiB")
    return verify_signed_by(receipt, policy)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description="Verify a Stele receipt.")
    parser.add_argument("receipt", type=Path, help="the receipt, a JSON file")
    parser.add_argument("--policy", type=Path, required=True, help="the trust policy")
    options = parser.parse_args(arguments)
    try:
        content = options.receipt.read_bytes()
        policy = parse_policy(options.policy.read_bytes().decode())
    except (OSError, ValueError, InvalidError) as error:
        print(f"not checked: cannot read the receipt or the policy: {error}", file=sys.stderr)
        return 2

    try:
        report = verify_receipt(content, policy)
    except (UncheckedError, UnsupportedAlgorithm, RecursionError) as error:
        print(f"not checked: {error}", file=sys.stderr)
        return 2
    except InvalidError as error:
        print(f"not valid: {error}", file=sys.stderr)
        return 6
    except (ValueError, TypeError, KeyError, ArithmeticError) as error:
        print(f"not valid: the receipt is malformed: {type(error).__name__}: {error}", file=sys.stderr)
        return 6
    print("valid", *report, sep="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
