"""Verify a Stele export without Stele.

    python examples/verify_export.py EXPORT [--policy FILE] [--history TABLE KEY]

This program makes the checks of integrity in docs/reference/export-format.md, in their order. It does not
replay the rules of tables. It shares no code with Stele, and needs only the package `cryptography` and the
file verify_receipt.py beside it. The export may be compressed with gzip.

Exit codes:
    0  The export passes the checks. Without a policy, that does not rule out a forgery.
    6  The export is not valid. The output names the failed check.
    2  No verdict: a file cannot be read, or the policy is unusable.
"""

import argparse
import base64
import gzip
import io
import json
import math
import re
import sys
import zlib
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import pairwise
from pathlib import Path
from typing import Any

import verify_receipt as formats
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from verify_receipt import CATALOGUE, MAX_INTEGER, MIB, Object, canonical, from_base64, require, sha256


class CheckError(Exception):
    """The export fails the check of integrity that `check` names."""

    def __init__(self, check: str, reason: str) -> None:
        super().__init__(f"{check}: {reason}")
        self.check = check
        self.reason = reason


@contextmanager
def check(name: str) -> Iterator[None]:
    """Report an unmet requirement or a malformed value as a failure of a check."""
    try:
        yield
    except (formats.InvalidError, ValueError, RecursionError) as error:
        raise CheckError(name, str(error)) from error


# The file and its JSON

NAME = "[A-Za-z0-9_][A-Za-z0-9_-]{0,127}"

# A shape is a type (`int` is a count), a set of texts, a list with the shape of all elements, a tuple with
# the shape of each element, or a dictionary of members. A question mark follows an optional member.
HEAD = {
    "export": int,
    "ledger": str,
    "name": str,
    "from": int,
    "to": int,
    "size": int,
    "checkpoint": str | None,
}
SIGNATURE = {"key": str, "signature": str, "authenticator_data?": str, "client_data?": str}
SIGNED = {"signatures": [SIGNATURE], "expires?": str, "nonce?": str}
HEADER = {
    "kind": set(formats.BLOCK_KINDS),
    **dict.fromkeys(["format", "seq", "revision_count"], int),
    **dict.fromkeys(["ledger", "tx", "at", "prev", "info", "revision_root"], str),
    **dict.fromkeys(["state_root?", "name?", "codec?", "hash_profile?"], str),
    "corrections?": [(int, str)],
}
INFO = {
    "by": str,
    "idempotency_key?": str,
    "statements?": [{"digest": str, "text": str}],
    "qldb?": str,
    "erasure?": {"table": str, "key": str, "versions": [(int, int)], "reason": str},
    "signed?": SIGNED,
    "correction?": {"previous_at": str, "reason": str},
}
LEAF = {**formats.LEAF, "op": {"put", "delete"}, "signed?": SIGNED}
REVISION = {"leaf": LEAF, "salt?": str, "data?": object, "erased?": int}
BLOCK = {"header": HEADER, "info": INFO, "revisions": [REVISION]}


def require_shape(value: Any, shape: Any, path: str) -> None:
    if isinstance(shape, dict):
        require(isinstance(value, dict), f"{path} is not an object")
        members = {name.removesuffix("?"): member for name, member in shape.items()}
        for name in shape:
            require(name.endswith("?") or name in value, f"{path} has no `{name}`")
        for name, member in value.items():
            require(name in members, f"{path} has the unknown member {name!r}")
            require_shape(member, members[name], f"{path}.{name}")
    elif isinstance(shape, list | tuple):
        require(isinstance(value, list), f"{path} is not an array")
        shapes = shape * len(value) if isinstance(shape, list) else shape
        require(len(value) == len(shapes), f"{path} has the wrong length")
        for index, element in enumerate(value):
            require_shape(element, shapes[index], f"{path}[{index}]")
    elif isinstance(shape, set):
        require(isinstance(value, str) and value in shape, f"{path} has an unknown value")
    elif shape is not object:
        require(isinstance(value, shape) and not isinstance(value, bool), f"{path} has the wrong type")
        require(not isinstance(value, int) or value >= 0, f"{path} is negative")


def parse_number(text: str) -> int | float:
    """Read a number. A forbidden number becomes NaN, which a later check refuses."""
    number = float(text)
    if re.fullmatch("-?[0-9]+", text):
        return int(text) if abs(number) <= MAX_INTEGER else math.nan
    if number == 0:
        return math.nan if re.match("[-0.]*[1-9]", text) else number
    if math.isinf(number) or MAX_INTEGER < abs(number) < 1e21:
        return math.nan
    return number if Decimal(repr(number)) == Decimal(text) else math.nan


def parse_json(content: bytes, limit_bytes: int) -> Any:
    require(len(content) <= limit_bytes, f"the JSON is longer than {limit_bytes} bytes")
    value = json.loads(
        content.decode(),
        object_pairs_hook=formats.unique_members,
        parse_int=parse_number,
        parse_float=parse_number,
        parse_constant=lambda name: require(False, f"{name} is not JSON"),
    )
    require(
        not re.search("[\ud800-\udfff]", json.dumps(value, ensure_ascii=False)), "a surrogate is unpaired"
    )
    return value


def written_parts(text: str) -> list[str]:
    """Split a valid array into its elements, or an object into names and values."""
    decoder = json.JSONDecoder(parse_int=str)
    part_start = re.compile(r"[^\s,:\]}]")
    text = text.strip()
    parts, end = [], 1
    while found := part_start.search(text, end):
        _, end = decoder.raw_decode(text, found.start())
        parts.append(text[found.start() : end])
    return parts


def written_member(text: str, name: str) -> str:
    """Return a member of a valid object as it is written, or "" if it is absent."""
    parts = written_parts(text)
    members: dict[str, str] = dict(zip(map(json.loads, parts[::2]), parts[1::2], strict=True))
    return members.get(name, "")


def require_document(value: Any) -> None:
    require(isinstance(value, dict), "the document is not an object")
    require(formats.nesting(value) <= 64, "the document has more than 64 levels")
    try:
        size_bytes = len(canonical(value))
    except formats.InvalidError:
        raise formats.InvalidError("the document has a number that is too large or too precise") from None
    require(size_bytes <= MIB, "the document's canonical form is larger than 1 MiB")


def read_line(stream: io.BufferedIOBase, limit_bytes: int) -> bytes:
    """Return the next line that is not blank, cut one byte after the limit."""
    try:
        while line := stream.readline(limit_bytes + 1):
            line = line.removesuffix(b"\n")
            if len(line) > limit_bytes or line.strip().decode():
                return line
    except (gzip.BadGzipFile, zlib.error, EOFError, UnicodeDecodeError) as error:
        raise CheckError("file-form", str(error)) from error
    return b""


# Trees


def merkle_root(hashes: list[bytes]) -> bytes:
    if len(hashes) <= 1:
        return hashes[0] if hashes else sha256(b"")
    left_size = 1 << ((len(hashes) - 1).bit_length() - 1)
    return sha256(b"\x01" + merkle_root(hashes[:left_size]) + merkle_root(hashes[left_size:]))


@dataclass
class StateNode:
    """A node of the state map. A seal hashes only the nodes that have changed."""

    depth: int = 0
    rows: dict[bytes, bytes] = field(default_factory=dict)
    children: list["StateNode"] = field(default_factory=list)
    cached_hash: bytes | None = formats.EMPTY_NODE

    def put(self, row: bytes) -> None:
        self.cached_hash = None
        self.rows[row[:32]] = row
        if len(self.rows) > formats.BUCKET_ROWS:
            self.children = [StateNode(self.depth + 2) for _ in range(4)]
        while self.children and self.rows:
            key_hash, moved = self.rows.popitem()
            self.children[formats.first_bits(key_hash, self.depth + 2) % 4].put(moved)

    def hash(self) -> bytes:
        if self.cached_hash is None:
            if self.children:
                parts = [b"\x03", *(child.hash() for child in self.children)]
            else:
                parts = [b"\x02", bytes([self.depth // 2]), *sorted(self.rows.values())]
            self.cached_hash = sha256(b"".join(parts))
        return self.cached_hash


# Signatures of authors

PASSKEY = b"\xffstele-webauthn-es256"
AUTHOR = (
    r"[^\x00-\x20\x7f-\xa0\xad\u061c\u1680\u180e\u2000-\u200f"
    r"\u2028-\u202f\u205f-\u206f\u3000\ufeff\U000e0000-\U000e0fff]+"
)


def verify_passkey(signature: Object, rp_id_hash: bytes, point: bytes, message: bytes) -> None:
    require(len(point) == 65 and point[0] == 4, "the passkey is not an uncompressed point")
    client_data = from_base64(signature.get("client_data", ""))
    client = parse_json(client_data, MIB)
    require_document(client)
    require(client.get("type") == "webauthn.get", "`client_data` is not of an assertion")
    challenge = base64.urlsafe_b64encode(sha256(message)).decode().rstrip("=")
    require(client.get("challenge") == challenge, "the passkey has signed another statement")
    authenticator = from_base64(signature.get("authenticator_data", ""))
    require(authenticator[:32] == rp_id_hash, "the assertion is for another RP id")
    require(len(authenticator) > 32 and authenticator[32] & 0x05 == 0x05, "the user was not verified")
    key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), point)
    try:
        key.verify(
            from_base64(signature["signature"]), authenticator + sha256(client_data), ec.ECDSA(SHA256())
        )
    except InvalidSignature:
        raise formats.InvalidError("the passkey's signature is not valid") from None


def verify_signature(signature: Object, message: bytes) -> bytes:
    """Verify an author's signature, and return the Ed25519 key or P-256 point."""
    require(len(signature["key"]) <= 512 and signature["key"].count("+") >= 2, "a key is malformed")
    require(all(len(text) <= 2048 for text in signature.values()), "a signature is too long")
    name, key_id, encoded = signature["key"].split("+", 2)
    require(re.fullmatch(AUTHOR, name), f"{name!r} is not a key's name")
    typed_key = from_base64(encoded)
    require(sha256(name.encode() + b"\n" + typed_key)[:4].hex() == key_id, f"the key {name!r} is damaged")
    if typed_key.startswith(PASSKEY):
        public = typed_key.removeprefix(PASSKEY)
        verify_passkey(signature, public[:32], public[32:], message)
        return public[32:]
    key = formats.parse_key(signature["key"], {formats.ED25519})
    require(set(signature) == {"key", "signature"}, "an Ed25519 signature has the members of a passkey")
    key.verify(from_base64(signature["signature"]), message)
    return key.public


def verify_signed(signed: Object, act: Object, header: Object) -> None:
    require(1 <= len(signed["signatures"]) <= 16, "there are no signatures, or more than 16")
    if "expires" in signed:
        formats.parse_time(signed["expires"])
        require(header["at"] <= signed["expires"], "the signatures had expired")
    terms = {name: signed[name] for name in ("expires", "nonce") if name in signed}
    message = canonical({"statement": "stele.write/v1", "ledger": header["ledger"], **terms, **act}) + b"\n"
    keys = [verify_signature(signature, message) for signature in signed["signatures"]]
    require(formats.all_differ(keys), "a key has signed twice")


# The head and its checkpoint


def parse_policy(text: str) -> formats.Policy:
    if len(text.split()) == 1:
        text = f"log {text.strip()}\nquorum none\n"
    return formats.parse_policy(text)


def check_head(line: bytes) -> Object:
    with check("file-form"):
        require(line, "the file is empty")
        is_encrypted = line.startswith((b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE-----"))
        require(not is_encrypted, "the file is encrypted; run `age --decrypt` first")
    with check("head-form"):
        head: Object = parse_json(line, 2 * MIB)
        require_shape(head, HEAD, "head")
        require(head["export"] == 1, "the export has an unknown format")
        formats.from_hex(head["ledger"], 16)
        require(re.fullmatch(NAME + r"|\$(system|access|timestamps)", head["name"]), "`name` is malformed")
    with check("head-range"):
        require(head["from"] <= head["to"] <= head["size"], "`from`, `to` and `size` are not in order")
    return head


def check_checkpoint(head: Object, policy: formats.Policy) -> formats.Checkpoint:
    with check("export-whole"):
        require(head["from"] == 0 and head["to"] == head["size"], "a policy cannot verify a partial export")
    with check("checkpoint-present"):
        require(head["checkpoint"] is not None, "the export has no checkpoint")
    with check("checkpoint-form"):
        checkpoint, signatures = formats.parse_checkpoint(head["checkpoint"])
    with check("checkpoint-signature"):
        cosigners = formats.verify_signatures(checkpoint, signatures, policy)
    with check("checkpoint-quorum"):
        require(policy.is_met(policy.quorum, cosigners), "the checkpoint's cosigners are not a quorum")
    with check("checkpoint-size"):
        require(checkpoint.size == head["size"], f"the checkpoint is of {checkpoint.size} blocks")
    with check("checkpoint-origin"):
        names = (head["name"], f"{head['name']}.{head['ledger']}")
        require(checkpoint.origin.rpartition("/")[2] in names, "the checkpoint is of another ledger")
    return checkpoint


# Blocks and revisions


class Journal:
    """The checks of blocks, and what they remember of earlier blocks."""

    def __init__(self, head: Object, history_of: tuple[str, str] | None) -> None:
        self.head = head
        self.seq: int = head["from"]
        self.previous_at: str | None = None
        self.block_hashes: list[bytes] = []
        self.corrections: list[list[Any]] = []
        self.state = StateNode()
        self.tables: dict[str, tuple[str, str]] = {}  # state and id, by name
        self.newest: dict[tuple[str, str], tuple[int, int]] = {}  # version and block, by table and key
        self.unconfirmed: dict[int, list[Object]] = {}  # erased leaves, by the block of their erasure
        self.contents: Counter[str] = Counter()
        self.history_of = history_of
        self.history: list[str] = []

    def add_block(self, line: bytes) -> None:
        with check("block-extra"):
            require(self.seq < self.head["to"], "the file has more blocks than its head says")
        with check("block-form"):
            block = parse_json(line, 64 * MIB)
            require_shape(block, BLOCK, "block")
            require(block["header"]["format"] == 1, "the block has an unknown format")
            written_revisions = written_parts(written_member(line.decode(), "revisions"))
        header, info, revisions = block["header"], block["info"], block["revisions"]
        self.check_header(header)
        self.check_seal(header)
        with check("info-hash"):
            require(header["info"] == sha256(canonical(info)).hex(), "the information has another hash")
        self.check_erasure(header, info)
        self.check_correction(header, info)
        with check("revision-count"):
            require(header["revision_count"] == len(revisions), f"the block has {len(revisions)} revisions")
        leaf_hashes = []
        for revision, written in zip(revisions, written_revisions, strict=True):
            self.check_content(revision, written)
            self.check_revision(header, revision)
            leaf_hashes.append(self.add_leaf(revision["leaf"]))
            self.record_content(header, info, revision)
        with check("revision-root"):
            require(header["revision_root"] == merkle_root(leaf_hashes).hex(), "the leaves have another root")
        self.block_hashes.append(formats.leaf_hash(header))
        self.previous_at = header["at"]
        self.seq += 1

    def check_header(self, header: Object) -> None:
        with check("block-seq"):
            require(header["seq"] == self.seq, f"the block has the number {header['seq']}")
        with check("block-ledger"):
            require(header["ledger"] == self.head["ledger"], "the block is of another ledger")
        with check("block-link"):
            if self.seq == 0:
                require(header["prev"] == "0" * 64, "`prev` is not 64 zeros")
            elif self.block_hashes:
                require(header["prev"] == self.block_hashes[-1].hex(), "the previous block has another hash")
        with check("block-tx"):
            formats.from_hex(header["tx"], 16)
        with check("block-time"):
            formats.parse_time(header["at"])
            if self.previous_at is not None and header["kind"] != "correction":
                require(header["at"] >= self.previous_at, "the time is before that of the previous block")
        with check("genesis"):
            require((header["kind"] == "genesis") == (self.seq == 0), "the genesis must be exactly block 0")
            genesis = {"name": self.head["name"], "codec": "json-rfc8785", "hash_profile": "rfc6962-sha256"}
            for name, value in genesis.items():
                require(header.get(name) == (value if self.seq == 0 else None), f"`{name}` is wrong")
            require(self.seq > 0 or header["revision_count"] == 0, "the genesis has revisions")

    def check_seal(self, header: Object) -> None:
        corrections = header.get("corrections", [])
        with check("seal-form"):
            if header["kind"] != "seal":
                require(not header.keys() & {"state_root", "corrections"}, "the block has a member of a seal")
                return
            state_root = formats.from_hex(header.get("state_root", ""), 32)
            require(header["revision_count"] == 0, "the seal has revisions")
            require(header.get("corrections") != [], "`corrections` is empty")
            for seq, time in corrections:
                require(0 < seq < self.seq, "a correction is not between the genesis and the seal")
                formats.parse_time(time)
            for (seq, time), (next_seq, next_time) in pairwise(corrections):
                require(seq < next_seq and time < next_time, "the corrections do not ascend")
        with check("seal-corrections"):
            in_file = [[seq, time] for seq, time in corrections if seq >= self.head["from"]]
            require(in_file == self.corrections, "the seal's corrections are not those of the journal")
        with check("state-root"):
            require(self.head["from"] > 0 or state_root == self.state.hash(), "the state has another root")

    def check_erasure(self, header: Object, info: Object) -> None:
        erasure = info.get("erasure", {})
        document = (erasure.get("table"), erasure.get("key"))
        ranges = erasure.get("versions", [])
        with check("erasure-form"):
            require(bool(erasure) == (header["kind"] == "erasure"), "`erasure` does not match the kind")
            if erasure:
                require(header["revision_count"] == 0, "the erasure has revisions")
                require(erasure["reason"] and ranges, "the erasure lacks a reason or versions")
                require(all(first <= last for first, last in ranges), "a range is reversed")
                for (_, last), (first, _) in pairwise(ranges):
                    require(first >= last + 2, "the ranges touch, or do not ascend")
        with check("erasure-match"):
            for leaf in self.unconfirmed.pop(self.seq, []):
                reason = f"the block does not erase version {leaf['version']} of {leaf['key']!r}"
                require(document == (leaf["table"], leaf["key"]), reason)
                require(any(first <= leaf["version"] <= last for first, last in ranges), reason)
        with check("erasure-signature"):
            if "signed" in info:
                require(erasure, "the information is signed, but the block is not an erasure")
                verify_signed(info["signed"], {"op": "erase", **erasure}, header)
        with check("erasure-target"):
            if document in self.newest:
                version, _ = self.newest[document]
                require(ranges[-1][1] <= version, "an erased version was not written")
            if erasure and self.head["from"] == 0:
                require(document in self.newest, "the erased document was not written")
                require(erasure["table"] != CATALOGUE, "the catalogue cannot be erased")

    def check_correction(self, header: Object, info: Object) -> None:
        correction = info.get("correction")
        with check("correction"):
            require(
                bool(correction) == (header["kind"] == "correction"), "`correction` does not match the kind"
            )
            if not correction:
                return
            require(header["revision_count"] == 0, "the correction has revisions")
            require(correction["reason"], "the correction has no reason")
            require(self.previous_at in (None, correction["previous_at"]), "`previous_at` is wrong")
        self.corrections = [[seq, time] for seq, time in self.corrections if time < header["at"]]
        self.corrections.append([self.seq, header["at"]])

    def check_content(self, revision: Object, written: str) -> None:
        leaf = revision["leaf"]
        with check("revision-form"):
            shown = {"salt", "data"} if leaf["op"] == "put" else {"salt"}
            require(
                set(revision) - {"leaf"} in (shown, {"erased"}, set()), "a revision has the wrong members"
            )
            if "erased" in revision:
                require(revision["erased"] > self.seq, "`erased` is not a later block")
                self.unconfirmed.setdefault(revision["erased"], []).append(leaf)
            if "salt" not in revision:
                return
            opening = formats.from_hex(revision["salt"], 32)
            if "data" in revision:
                require(len(written_member(written, "data").encode()) <= MIB, "`data` is larger than 1 MiB")
                require_document(revision["data"])
                opening += canonical(revision["data"])
        with check("commitment"):
            require(
                leaf["commitment"] == sha256(opening).hex(), f"the content of {leaf['key']!r} has changed"
            )

    def check_revision(self, header: Object, revision: Object) -> None:
        leaf = revision["leaf"]
        version, prev_seq = leaf["version"], leaf["prev_seq"]
        with check("revision-prev"):
            require((prev_seq is None) == (version == 0), "`prev_seq` must be null exactly for version 0")
            require(prev_seq is None or prev_seq <= self.seq, "`prev_seq` is a later block")
        with check("catalogue-alone"):
            require(leaf["table"] != CATALOGUE or header["revision_count"] == 1, "an entry shares its block")
        with check("revision-signature"):
            if "signed" in leaf:
                act = {name: leaf[name] for name in ("op", "table", "key", "version", "commitment")}
                verify_signed(leaf["signed"], act, header)
        if leaf["table"] == CATALOGUE:
            self.check_entry(leaf, revision.get("data", {}))
        else:
            self.check_table(leaf["table"])
        with check("revision-version"):
            reason = f"version {version} of {leaf['key']!r} does not follow the previous revision"
            if newest := self.newest.get((leaf["table"], leaf["key"])):
                require(newest == (version - 1, prev_seq), reason)
            else:
                require(version == 0 or prev_seq < self.head["from"], reason)

    def check_entry(self, leaf: Object, entry: Object) -> None:
        name, state, created_seq = leaf["key"], entry.get("state", ""), entry.get("created_seq")
        creates = state == "active" and created_seq is None
        with check("catalogue-entry"):
            require(entry, "the entry has no content")
            require(re.fullmatch(NAME, name) and entry.get("name") == name, "the entry has a wrong name")
            require(state in ("active", "dropped"), "the table is neither active nor dropped")
            latest_seq = self.seq if creates else (leaf["prev_seq"] or 0)
            if created_seq is None:
                created_seq = latest_seq
            require(
                type(created_seq) is int and 0 < created_seq <= latest_seq, "the table's id is impossible"
            )
        table_id = f"{name}@{created_seq}"
        with check("catalogue-order"):
            previous_state, previous_id = self.tables.get(name, (None, None))
            if creates:
                require(previous_state != "active", f"the table {name} already exists")
            elif previous_id is not None or self.head["from"] == 0:
                require(previous_id == table_id, f"the entry does not follow an entry of {table_id}")
        self.tables[name] = (state, table_id)

    def check_table(self, table_id: str) -> None:
        with check("revision-table"):
            require(
                re.fullmatch(NAME + "@(0|[1-9][0-9]{0,15})", table_id), f"{table_id!r} is not a table's id"
            )
            name, created_seq = table_id.split("@")
            if name in self.tables:
                require(self.tables[name] == ("active", table_id), f"the table {table_id} is not active")
            else:
                require(int(created_seq) < self.head["from"], f"the table {table_id} was not created")

    def add_leaf(self, leaf: Object) -> bytes:
        """Make a leaf the newest of its document, and return the leaf's hash."""
        leaf_hash = formats.leaf_hash(leaf)
        key_hash = formats.key_hash(self.head["ledger"], leaf["table"], leaf["key"])
        self.state.put(
            key_hash + leaf["version"].to_bytes(8, "big") + self.seq.to_bytes(8, "big") + leaf_hash
        )
        self.newest[leaf["table"], leaf["key"]] = (leaf["version"], self.seq)
        return leaf_hash

    def record_content(self, header: Object, info: Object, revision: Object) -> None:
        leaf = revision["leaf"]
        if "salt" in revision:
            form, content = "shown", json.dumps(revision["data"]) if "data" in revision else "(no content)"
        elif "erased" in revision and revision["erased"] < self.head["to"]:
            form, content = "erased", f"(erased in block {revision['erased']})"
        else:
            form, content = "withheld", "(withheld)"
        self.contents[form] += 1
        table_name = leaf["table"].partition("@")[0]
        if self.history_of in ((leaf["table"], leaf["key"]), (table_name, leaf["key"])):
            self.history.append(
                f"{leaf['table']} version {leaf['version']}, block {self.seq}, at {header['at']}, "
                f"by {json.dumps(info['by'])}: {leaf['op']} {content}"
            )


def verify_file(
    file: io.BufferedReader, policy: formats.Policy | None, history_of: tuple[str, str] | None
) -> Journal:
    stream = gzip.GzipFile(fileobj=file) if file.peek(2).startswith(b"\x1f\x8b") else file
    head = check_head(read_line(stream, 2 * MIB))
    checkpoint = None if policy is None else check_checkpoint(head, policy)
    journal = Journal(head, history_of)
    try:
        while line := read_line(stream, 64 * MIB):
            journal.add_block(line)
    except CheckError as error:
        raise CheckError(error.check, f"block {journal.seq}: {error.reason}") from error
    with check("block-missing"):
        require(journal.seq == head["to"], f"the file ends before block {journal.seq}")
    with check("erasure-missing"):
        require(head["to"] < head["size"] or not journal.unconfirmed, "`erased` names a block after the last")
    with check("journal-root"):
        if checkpoint is not None:
            require(checkpoint.root == merkle_root(journal.block_hashes), "the checkpoint has another root")
    return journal


def verify_export(data: bytes, policy: str | None = None) -> Journal:
    """Verify an export under the text of a policy, or raise `CheckError`."""
    parsed_policy = None if policy is None else parse_policy(policy)
    return verify_file(io.BufferedReader(io.BytesIO(data)), parsed_policy, None)


# The command


def report(journal: Journal, has_policy: bool) -> Iterator[str]:
    head, contents = journal.head, journal.contents
    if has_policy:
        yield "valid: the policy's keys have signed this journal; the ledger may have later blocks"
    else:
        yield "well-formed, but nothing is proved: without --policy, a forged export passes too"
    yield f"ledger: {head['name']}, id {head['ledger']}"
    yield f"blocks: {len(journal.block_hashes)} of {head['size']}, from block {head['from']}"
    yield "revisions: " + ", ".join(f"{contents[form]} {form}" for form in ("shown", "erased", "withheld"))
    if len(journal.block_hashes) < head["size"]:
        yield "warning: the export is partial, so a history may lack revisions"
    if contents["withheld"]:
        yield "warning: the withheld contents are missing and not proved; anybody could have removed them"
    yield (
        "not replayed: the rules for table changes, declarations, references, write-once tables, approvals, "
        "retentions, holds, lifetimes of files and contexts, and index roots"
    )
    if journal.history_of is not None:
        yield from journal.history or ["the export has no revision with this table and key"]


def printable(text: str) -> str:
    """Escape all but printable ASCII, so that a file cannot control the terminal."""
    return re.sub("[^ -~]", lambda found: json.dumps(found[0])[1:-1], text)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description="Verify a Stele export.")
    parser.add_argument("export", type=Path, help="the export, plain or compressed with gzip")
    parser.add_argument("--policy", type=Path, help="the trust policy; without it, nothing is proved")
    parser.add_argument("--history", nargs=2, metavar=("TABLE", "KEY"), help="print a document's revisions")
    options = parser.parse_args(arguments)
    try:
        policy = None if options.policy is None else parse_policy(options.policy.read_bytes().decode())
    except (OSError, ValueError, formats.InvalidError) as error:
        print(printable(f"not checked: cannot use the policy: {error}"[:500]), file=sys.stderr)
        return 2

    try:
        with options.export.open("rb") as file:
            journal = verify_file(file, policy, tuple(options.history) if options.history else None)
    except (OSError, UnsupportedAlgorithm) as error:
        print(printable(f"not checked: {error}"), file=sys.stderr)
        return 2
    except CheckError as error:
        print(printable(f"not valid: {error}"[:500]), file=sys.stderr)
        if error.check in ("checkpoint-signature", "checkpoint-quorum"):
            print("a likely cause is a change of keys: use the policy of the export's time", file=sys.stderr)
        return 6
    for line in report(journal, has_policy=policy is not None):
        print(printable(line))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
