"""Roles, their permissions, and the scope of grants. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Literal, get_args

import msgspec

from node.ledger.own_ledgers import ACCESS_LEDGER, LEDGERS_TABLE, SYSTEM_LEDGER
from node.problems import Problem
from stele.format.names import table_name
from stele.period.names import LIST_SUFFIX, RECORDS_TABLE, SUMMARIES_TABLE
from stele.wire.access import Role as Role

Permission = Literal[
    "public",
    "connect",
    "verify",
    "audit",
    "read",
    "write",
    "erase",
    "define",
    "monitor",
    "operate",
    "grant",
    "copy",
]
"""The permissions that routes require.

public: none, not even credentials. connect: valid credentials. verify: any role on the ledger or a part of
it, for data that proves a ledger and shows neither keys nor contents. audit: blocks and proofs without
contents. read: contents. write: documents. erase: erasures. define: ledgers and tables. monitor: metrics and
alarms. operate: members, leadership, clocks. grant: tokens and grants. copy: the whole database, for a
backup.
"""


ROLES: Mapping[Role, frozenset[Permission]] = {
    "reader": frozenset(("verify", "audit", "read")),
    "writer": frozenset(("verify", "write")),
    "auditor": frozenset(("verify", "audit", "monitor")),
    "eraser": frozenset(("verify", "audit", "erase")),
    "operator": frozenset(("verify", "monitor", "operate")),
    "backup": frozenset(("copy",)),
    "admin": frozenset(get_args(Permission)),
}

_OF_SYSTEM_LEDGER = frozenset(("verify", "audit", "read"))
"""Permissions of every principal on $system, whose signed statements tell which keys to trust."""


def _needed(permission: Permission, ledger: str | None, table: str | None) -> Permission:
    """The permission to check: normally `permission`, but `define` to write or erase a series' records.

    These records list a series' ledgers (one per day, month or year) and decide on their deletion, so only
    administrators may change them.
    """
    if permission not in ("write", "erase") or not (table and ledger and ledger.endswith(LIST_SUFFIX)):
        return permission
    return "define" if table_name(table) in (RECORDS_TABLE, SUMMARIES_TABLE) else permission


class Grant(msgspec.Struct, frozen=True, omit_defaults=True):
    """A role on the cluster, on a ledger, or on a table.

    A grant belongs to names, not ids: a ledger that takes the name of a deleted one also takes its grants.
    """

    role: Role
    ledger: str | None = None
    table: str | None = None

    def covers(self, ledger: str | None, table: str | None) -> bool:
        """Whether the grant covers the whole cluster, ledger or table."""
        return self.ledger is None or (self.ledger == ledger and self.table in (None, table))

    def touches(self, ledger: str | None, table: str | None) -> bool:
        """Whether the grant covers at least a part of the cluster, ledger or table."""
        if self.ledger is None or ledger is None:
            return True
        return self.ledger == ledger and (self.table is None or table is None or self.table == table)


class Principal:
    """An authenticated sender with its grants at that time, which include those of a person's groups."""

    __slots__ = ("grants", "groups", "name", "permitted")

    def __init__(self, name: str, grants: tuple[Grant, ...], groups: tuple[str, ...] = ()) -> None:
        self.name = name
        self.grants = grants
        self.groups = groups
        self.permitted: set[tuple[Permission, bool, tuple[str, ...]]] = set()
        """Caches passed permission checks. A change of grants makes a new Principal.

        An entry is (permission, whether a grant on only some tables suffices, ledger and table names).
        """

    def may(
        self,
        permission: Permission,
        ledger: str | None = None,
        table: str | None = None,
        *,
        partly: bool = False,
    ) -> bool:
        """Whether a grant includes the permission on the cluster, a ledger or a table.

        With `partly`, the permission on a part of it is enough.
        """
        if permission in ("public", "connect"):
            return True
        if ledger == SYSTEM_LEDGER and permission in _OF_SYSTEM_LEDGER:
            return True
        if ledger == ACCESS_LEDGER and permission == "read":
            if table == LEDGERS_TABLE:
                return any(
                    each.role in ("admin", "auditor") and each.covers(ledger, table) for each in self.grants
                )
            permission = "grant"  # Its document keys would show auditors who may do what.
        permission = _needed(permission, ledger, table)
        partly = partly or permission == "verify"
        for grant in self.grants:
            if permission in ROLES[grant.role] and (
                grant.covers(ledger, table) or (partly and grant.touches(ledger, table))
            ):
                return True
        return False

    def has_role_on_all_of(self, ledger: str) -> bool:
        """Whether a role applies to the whole ledger, not only to some of its tables."""
        return ledger == SYSTEM_LEDGER or any(grant.covers(ledger, None) for grant in self.grants)


ANONYMOUS = Principal("anonymous", (Grant("admin"),))
"""Every sender, while access control is off."""

NOBODY = Principal("anonymous", ())
"""A sender without valid credentials, on a public route."""

NODE = Principal("stele", (Grant("auditor"),))
"""A node of this cluster that asks another one for its state."""

ROOT = Principal("root", (Grant("admin"),))
"""A user on a node's host who can read the log key (`steled token`)."""

PRINCIPAL = re.compile("[A-Za-z0-9][A-Za-z0-9_.@-]{0,127}")
PRINCIPAL_RULE = (
    "1 to 128 letters, digits, '_', '.', '@', '-', a letter or digit first, and not anonymous, root or stele"
)
RESERVED = frozenset((ANONYMOUS.name, NODE.name, ROOT.name))
"""Principal names that journals reserve for anonymous clients, nodes, and commands on a node's host."""

PERSON_PREFIX = "user:"
GROUP_PREFIX = "group:"
PROVIDED = re.compile(rf"(?:{PERSON_PREFIX}|{GROUP_PREFIX})[^\x00-\x1f\x7f-\x9f]{{1,512}}")
"""A person or group of the sign-in provider. No API token or certificate has a name with ':'."""

PROVIDED_NAME_RULE = "1 to 512 characters, and no control character"


def is_provided(name: str) -> bool:
    """Whether a principal is a person or a group of the sign-in provider."""
    return PROVIDED.fullmatch(name) is not None


def role_with(permission: Permission) -> Role:
    """The narrowest role that has the permission."""
    if permission in ROLES["auditor"]:  # It neither reads contents nor changes anything.
        return "auditor"
    return min((role for role in ROLES if permission in ROLES[role]), key=lambda role: len(ROLES[role]))


def require(
    principal: Principal,
    permission: Permission,
    ledger: str | None = None,
    table: str | None = None,
    *,
    partly: bool = False,
) -> None:
    """Raise Problem (forbidden) unless the principal has the permission.

    Call this before looking up the ledger, so that the answer does not reveal whether it exists.
    """
    if principal.may(permission, ledger, table, partly=partly):
        return
    permission = _needed(permission, ledger, table)
    where = "the cluster" if ledger is None else f"ledger {ledger!r}"
    if table is not None:
        where = f"table {table!r} of {where}"
    elif ledger is not None and not partly:
        where += " as a whole"
    raise Problem(
        "forbidden",
        f"{principal.name!r} lacks the permission {permission!r} on {where}, "
        + _advice(permission, ledger, table),
        permission=permission,
    )


def _advice(lacking: Permission, ledger: str | None, table: str | None) -> str:
    """The end of a 403 message, which names the narrowest role that would suffice."""
    if ledger == ACCESS_LEDGER and lacking == "read":
        return f"which the role {'auditor' if table == LEDGERS_TABLE else 'admin'!r} on the cluster has"
    advice = f"which the role {role_with(lacking)!r} has"
    if lacking != "verify":
        return advice
    # Statements ask for this permission first, and for those on their tables later.
    if ledger == ACCESS_LEDGER:
        return f"{advice}; tokens and grants need the role 'admin'"
    return f"{advice}; documents need the role 'reader' or 'writer'"


def require_for_condition(principal: Principal, ledger: str, table: str, *, is_range: bool) -> None:
    """Raise Problem (forbidden) unless the principal may learn whether a commit condition holds.

    For one key, `write` permission is enough, because a write returns the key's version anyway. A range needs
    `read`, because it discloses keys that the writer does not know.
    """
    if is_range or not principal.may("write", ledger, table):
        require(principal, "read", ledger, table)
