"""JSON schemas of members, zones and leadership."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from consensus.limits import ADDRESS_LENGTH_MAX, NODE_ID_LENGTH_MAX
from node.api.v1.schemas import Strict

# The part of the rule that JSON Schema can express. node/config.py checks the rest, with better messages.
_HOST_AND_PORT = r"([A-Za-z0-9_.-]+|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}"
Identifier = Annotated[str, Meta(pattern="^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$")]


class NewMember(Strict, kw_only=True, frozen=True):
    id: Identifier
    zone: Identifier
    raft: Annotated[
        str,
        Meta(
            max_length=ADDRESS_LENGTH_MAX,
            extra_json_schema={"pattern": rf"^{_HOST_AND_PORT}$"},
            description="host:port of its replication, as the other members reach it.",
        ),
    ]
    http: Annotated[
        str,
        Meta(
            max_length=ADDRESS_LENGTH_MAX,
            extra_json_schema={"pattern": rf"^(https?://)?{_HOST_AND_PORT}$"},
            description="host:port or URL of its API, as members and clients reach it.",
        ),
    ]
    standby: Annotated[bool, Meta(description="The member is never promoted.")] = False


class Transfer(Strict, kw_only=True, frozen=True):
    target: Annotated[str, Meta(min_length=1, max_length=NODE_ID_LENGTH_MAX)] | UnsetType = UNSET
