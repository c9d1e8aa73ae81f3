"""Each command, and each field added to one, has the protocol version that knows it."""

from __future__ import annotations

import json
from typing import get_args

import pytest

from consensus.wire.handshake import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from storage.commands import (
    Command,
    RequireVersion,
)
from storage.errors import FormatUnknown
from storage.versions.command_versions import COMMAND_VERSIONS, COMMON_VERSION, LATEST_VERSION
from tests.releases import DATA
from tests.releases.programs.structs import COMMANDS
from tests.storage.driver import Driver

ADDED = {"CatalogueEntry.sql": 15}
"""The version of each field that a command, or a part of one, has got after COMMON_VERSION."""
RELEASED = sorted(int(each.stem.split("-")[1]) for each in DATA.glob("protocol-*"))


def test_members_speak_the_versions_of_the_commands() -> None:
    assert (COMMON_VERSION, LATEST_VERSION) == (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX)
    assert all(COMMON_VERSION < each <= LATEST_VERSION for each in COMMAND_VERSIONS.values())


def test_a_node_stops_where_later_versions_begin(driver: Driver) -> None:
    driver.one(RequireVersion(LATEST_VERSION))
    with pytest.raises(FormatUnknown, match="install the version of Stele that the other nodes have"):
        driver.one(RequireVersion(LATEST_VERSION + 1))


@pytest.mark.parametrize("released", [each for each in RELEASED if each >= COMMON_VERSION])
def test_what_a_released_version_lacks_needs_a_newer_one(released: int) -> None:
    """Older nodes ignore a new field, and make another block than newer ones."""
    known, present = json.loads((DATA / f"protocol-{released}.json").read_text()), COMMANDS
    later = {each.__name__ for each, version in COMMAND_VERSIONS.items() if version > released}
    assert {each.__name__ for each in get_args(Command)} - set(known) <= later, (
        f"version {released} is released: give new commands a newer one in command_versions.py"
    )
    added = {f"{name}.{field}" for name in known for field in set(present[name]) - set(known[name])}
    expected = {each for each, version in ADDED.items() if version > released and each.split(".")[0] in known}
    assert added == expected, (
        f"version {released} is released: give new fields a newer one in command_versions.py and here"
    )


@pytest.mark.parametrize("released", RELEASED)
def test_stored_commands_keep_their_fields(released: int) -> None:
    known = json.loads((DATA / f"protocol-{released}.json").read_text())
    assert [name for name, fields in known.items() if not set(fields) <= set(COMMANDS[name])] == []
