"""Responses about API tokens and roles."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from stele.wire.members import Omitted, Response, Time

Role = Literal["reader", "writer", "auditor", "eraser", "operator", "admin", "backup"]
FIRST_ROLES = frozenset(("reader", "writer", "auditor", "eraser", "operator", "admin"))
"""The roles allowed in a response's `grants` field. Older clients and nodes cannot decode other roles."""


class TokenInfo(Response, frozen=True):
    """An API token. `id` is its part after "stele_", which is not secret."""

    id: str
    principal: str
    expires_at: Time
    revoked: bool


class TokenList(Response, frozen=True):
    tokens: list[TokenInfo]


class GrantInfo(Response, frozen=True, omit_defaults=True):
    """A role of a principal on a table, on a ledger, or on the cluster."""

    principal: str
    role: Role
    ledger: Omitted[str | None] = None
    table: Omitted[str | None] = None


FurtherGrants = Annotated[
    Omitted[list[GrantInfo] | None],
    Meta(description="The grants of the role `backup`, which older clients cannot decode in `grants`."),
]


class GrantList(Response, frozen=True):
    grants: list[GrantInfo]
    further_grants: FurtherGrants = None


class AwsKey(Response, frozen=True):
    """An access key for Amazon's SDKs, valid as long as the API token it belongs to."""

    access_key_id: str
    secret_access_key: str


class Whoami(Response, frozen=True):
    """The sender as the cluster identifies it.

    Without access control, everybody may do everything.
    """

    principal: str
    access_control: bool
    grants: list[GrantInfo]
    further_grants: FurtherGrants = None
    groups: Annotated[
        Omitted[list[str] | None],
        Meta(description="The principals of a signed-in person's groups, whose grants are included."),
    ] = None
    warning: Annotated[
        Omitted[str | None], Meta(description="Why the groups of a signed-in person are missing.")
    ] = None
