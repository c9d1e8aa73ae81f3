"""Each command, and each field added to one, has the protocol version that knows it."""

from __future__ import annotations

import json
from typing import get_args

import msgspec
import pytest

from consensus.wire.handshake import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from stele.format.signed_write import Signed
from stele.query.syntax.declarations import parse_declaration
from storage.commands import (
    ChangeApprovals,
    Command,
    Condition,
    CreateDeclaredTable,
    CreateTable,
    DropIndex,
    Erase,
    Expiry,
    Import,
    ImportedBlock,
    ImportedRevision,
    Load,
    Operation,
    PlaceHold,
    RequestApproval,
    RequireVersion,
    SetLedger,
    SetRetention,
    SignedLoad,
    SignedOperation,
    Transact,
)
from storage.errors import FormatUnknown
from storage.versions.command_versions import COMMAND_VERSIONS, LATEST_VERSION, least_version
from tests.releases import DATA
from tests.releases.programs.structs import COMMANDS
from tests.storage.driver import Driver

ADDED = {
    "CatalogueEntry.approvals": 4,
    "CatalogueEntry.created_seq": 4,
    "CatalogueEntry.holds": 4,
    "CatalogueEntry.retention": 4,
    "CatalogueEntry.undropped_seq": 4,
    "Condition.high": 4,
    "Condition.index": 4,
    "Condition.low": 4,
    "Erase.signed": 4,
    "Load.information": 4,
    "Load.signed": 4,
    "SetLedger.quota_size_bytes": 4,
    "Transact.information": 4,
    "Transact.signed": 4,
    "CatalogueEntry.released_by": 5,
    "DropIndex.created_seq": 5,
    "Signed.nonce": 5,
    "CatalogueEntry.released_in": 6,
    "ChangeApprovals.replaced": 6,
    "Erase.expiry": 6,
    "Erase.ignores_deletions": 6,
    "Import.copy_nonce": 6,
    "Import.index": 12,
    "SetRetention.keeps_expiry": 6,
    "CatalogueEntry.counters": 14,
    "CatalogueEntry.declaration": 12,
    "CatalogueEntry.write_once_seq": 12,
    **dict.fromkeys(("CatalogueEntry.system", "Transact.system", "Load.system", "SignedLoad.system"), 12),
    **dict.fromkeys(
        ("CatalogueEntry.concealed_holds", "PlaceHold.terms_salt", "PlaceHoldById.terms_salt"), 13
    ),
    **dict.fromkeys(
        ("Declaration.primary_key", "Declaration.references", "UndropWithIndexes.checked_seq"), 13
    ),
}
"""The version of each field that a released command, or a part of one, has got later."""


def test_every_command_has_a_version() -> None:
    assert set(get_args(Command)) == set(COMMAND_VERSIONS), "add new commands to COMMAND_VERSIONS"
    assert set(COMMAND_VERSIONS.values()) <= set(range(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX + 1))
    assert LATEST_VERSION == PROTOCOL_VERSION_MAX


def test_a_node_stops_where_later_versions_begin(driver: Driver) -> None:
    driver.one(RequireVersion(LATEST_VERSION))
    with pytest.raises(FormatUnknown, match="install the version of Stele that the other nodes have"):
        driver.one(RequireVersion(LATEST_VERSION + 1))


@pytest.mark.parametrize("released", sorted(int(each.stem.split("-")[1]) for each in DATA.glob("protocol-*")))
def test_what_a_released_version_lacks_needs_a_newer_one(released: int) -> None:
    """Older nodes ignore a new field, and make another block than newer ones."""
    known, present = json.loads((DATA / f"protocol-{released}.json").read_text()), COMMANDS
    later = {each.__name__ for each, version in COMMAND_VERSIONS.items() if version > released}
    assert {each.__name__ for each in COMMAND_VERSIONS} - set(known) <= later, (
        f"version {released} is released: give new commands a newer one in command_versions.py"
    )
    added = {f"{name}.{field}" for name in known for field in set(present[name]) - set(known[name])}
    expected = {each for each, version in ADDED.items() if version > released and each.split(".")[0] in known}
    assert added == expected, (
        f"version {released} is released: give new fields a newer one in command_versions.py and here"
    )


SIGNED = Signed(())
IN_COPY = Signed((), nonce="0" * 32)
WRITE = Transact("books", b"", 0, "ann", ())
LINES = Load("books", b"", 0, "ann", ())
ERASURE = Erase("books", "cars", "k", None, "asked for", b"", 0, "ann")
PREFIX = Condition("cars", None, "ZH-", None, "unchanged")


def declared(definition: str) -> CreateDeclaredTable:
    return CreateDeclaredTable(
        "books", "cars", b"", 0, "ann", b"", b"", parse_declaration([definition]), False
    )


def imported(table: str, payload: bytes, erased_by: int | None = None) -> Import:
    leaf = msgspec.json.encode({"key": "cars", "table": table})
    return Import("books", (ImportedBlock(b"", b"", (ImportedRevision(leaf, b"", payload, erased_by),)),))


@pytest.mark.parametrize(
    ("command", "version"),
    [
        (CreateTable("books", "cars", b"", 0, "ann", b""), 3),
        (CreateTable("books", "2026", b"", 0, "ann", b""), 4),
        (WRITE, 3),
        (LINES, 3),
        (SignedLoad("books", b"", 0, "ann", ()), 4),
        (msgspec.structs.replace(WRITE, conditions=(PREFIX,)), 3),
        (msgspec.structs.replace(WRITE, conditions=(PREFIX, msgspec.structs.replace(PREFIX, low=b"a"))), 4),
        (msgspec.structs.replace(WRITE, information=b'{"statements":[]}'), 4),
        (msgspec.structs.replace(LINES, signed=(SignedOperation(0, SIGNED),)), 4),
        (msgspec.structs.replace(WRITE, system=(Operation("put", "_stele_contexts", "k", b"{}", b""),)), 12),
        (imported("$tables@0", b'{"system":true}'), 12),
        (imported("$tables@0", b'{"declaration":{"primary_key":["id"]}}'), 13),
        (declared("n INT CHECK (n + n > 0)"), 12),
        *[(declared(f"n INT {each}"), 13) for each in ("PRIMARY KEY", "REFERENCES t", "CHECK (n * n > 0)")],
        (ERASURE, 3),
        (msgspec.structs.replace(ERASURE, signed=SIGNED), 4),
        (msgspec.structs.replace(LINES, signed=(None, SignedOperation(0, IN_COPY))), 6),
        (msgspec.structs.replace(ERASURE, signed=IN_COPY), 6),
        (msgspec.structs.replace(ERASURE, ignores_deletions=True), 6),
        (msgspec.structs.replace(ERASURE, expiry=Expiry(30, 0)), 6),
        (RequestApproval("books", ERASURE, 0), 4),
        (RequestApproval("books", msgspec.structs.replace(ERASURE, ignores_deletions=True), 0), 6),
        (ChangeApprovals("books", "cars", (), SIGNED, b"", 0, "ann", b""), 4),
        (ChangeApprovals("books", "cars", (), IN_COPY, b"", 0, "ann", b""), 6),
        (ChangeApprovals("books", "cars", (), None, b"", 0, "ann", b""), 4),
        (ChangeApprovals("books", "cars", (), None, b"", 0, "ann", b"", replaced=0), 6),
        (SetRetention("books", "cars", 1, None, b"", 0, "ann", b""), 4),
        (SetRetention("books", "cars", 1, None, b"", 0, "ann", b"", keeps_expiry=True), 6),
        (Import("books", ()), 4),
        (Import("books", (), copy_nonce=b"n"), 6),
        (imported("$tables@0", b'{"name":"cars"}'), 4),
        (imported("$tables@0", b'{"name":"cars","released_by":[]}'), 5),
        (imported("$tables@0", b'{"name":"cars","released_by":[],"released_in":""}'), 6),
        (imported("$tables@0", b'{"approvals":{"signed":{"nonce":""}}}'), 5),
        (imported("cars@1", b'{"nonce":0,"released_by":[]}'), 4),
        (imported("cars@1", b"", erased_by=9), 6),
        (imported("$tables@0", b'{"declaration":{"closed":true}}'), 12),
        (msgspec.structs.replace(imported("$tables@0", b'{"write_once_seq":1}'), copy_nonce=b"n"), 12),
        (DropIndex("books", "cars", "by_n", b"", 0, "ann", b""), 4),
        (DropIndex("books", "cars", "by_n", b"", 0, "ann", b"", created_seq=2), 5),
        (PlaceHold("books", "cars", None, None, "case", (), 0, b"", 0, "ann", b""), 4),
        (PlaceHold("books", "cars", None, None, "case", (), 0, b"", 0, "ann", b"", terms_salt=b"s"), 13),
        (msgspec.structs.replace(imported("$tables@0", b'{"concealed_holds":true}'), index=True), 13),
        (imported("$tables@0", b'{"counters":true}'), 14),
        (SetLedger("books", True), 3),
        (SetLedger("books", None, quota_size_bytes=0), 4),
    ],
)
def test_a_field_in_use_needs_the_version_that_added_it(command: Command, version: int) -> None:
    assert least_version(command) == version
