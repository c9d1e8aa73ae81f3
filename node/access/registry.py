"""Tokens, grants, and whether they are required, stored in the ledger $access.

It is an ordinary ledger, so it can be proved who had access when, and who granted it. It is separate from
$system, which every client reads completely to follow the cluster's keys.
"""

from __future__ import annotations

import asyncio
import hmac
import json
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from hashlib import sha256
from typing import Literal
from urllib.parse import quote

import msgspec
import structlog

from node.access.roles import Grant, Principal, is_provided
from node.ledger.committer import CommitError, Committer, CommitUnknown
from node.ledger.own_ledgers import ACCESS_LEDGER, WRITTEN_BY, make_table
from node.ledger.reads import Reads
from node.stamps import Stamps
from stele.format.api_token import key_id_of, token_hash
from stele.format.canonical import canonicalize
from stele.format.names import table_name
from stele.format.times import parse_time
from storage.commands import Condition, Operation, Transact
from storage.outcomes import Refused
from storage.store import Store

TOKENS_TABLE = "tokens"
GRANTS_TABLE = "grants"
SETTINGS_TABLE = "settings"
PEOPLE_TABLE = "people"

_KEY_PART_LENGTH_MAX = 200

_log = structlog.get_logger("node.access")


class Token(msgspec.Struct, frozen=True):
    """An API token, as stored. The document's key is the token's key id."""

    principal: str
    sha256: str
    expires_at: str
    revoked: bool = False


class GrantDocument(Grant, frozen=True, kw_only=True, omit_defaults=True):
    """A stored grant. Its key joins principal, role, ledger and table, so grants are unique."""

    principal: str

    @property
    def key(self) -> str:
        return ":".join(filter(None, (_key_part(self.principal), self.role, self.ledger, self.table)))


class Membership(msgspec.Struct, frozen=True):
    """A person's groups at the time of their last request for approval. Only groups with grants are kept."""

    principal: str
    groups: tuple[str, ...]


def _key_part(principal: str) -> str:
    """Escape a principal's name for a document key: short, unique, and without the separator ':'."""
    escaped = quote(principal, safe="@")
    if len(escaped) <= _KEY_PART_LENGTH_MAX:
        return escaped
    return f"{escaped[: _KEY_PART_LENGTH_MAX // 2]}#{sha256(principal.encode()).hexdigest()}"


class Registry:
    """The tokens and grants that this node has applied. The leader can change them.

    With `is_required`, this node enforces access control even before the ledger $access records it.
    """

    def __init__(
        self,
        store: Store,
        committer: Committer,
        reads: Reads,
        stamps: Stamps,
        clock_us: Callable[[], int] = lambda: time.time_ns() // 1000,
        *,
        is_required: bool,
    ) -> None:
        self._store = store
        self._committer = committer
        self._reads = reads
        self._stamps = stamps
        self._clock_us = clock_us
        self._is_required = is_required
        self._is_recorded = False
        self._tokens: dict[str, Token] = {}
        self._grants: dict[str, GrantDocument] = {}
        self._memberships: dict[str, Membership] = {}
        self._holders: dict[str, tuple[Principal, int]] = {}
        """Cache of tokens used since the last change, by SHA-256: principal and expiry time."""
        self._principals: dict[str, Principal] = {}
        """Principals with a grant, by name."""
        self._size = 0
        self._changing = asyncio.Lock()

    @property
    def size(self) -> int:
        """The number of blocks of $access that this node has applied."""
        # Called for every request, so it does not create a LedgerInfo, which would be slower than all the
        # rest.
        state = self._store.machine.ledgers.get(ACCESS_LEDGER)
        return 0 if state is None else state.size

    @property
    def is_recorded(self) -> bool:
        """Whether this node has applied the record that the cluster has access control."""
        if ACCESS_LEDGER in self._store.machine.ledgers:
            self._catch_up()
        return self._is_recorded

    @property
    def is_required(self) -> bool:
        """Whether the cluster has access control, as far as this node knows."""
        return self._is_required or self.is_recorded

    def require(self) -> None:
        """Require credentials, because another node has access control."""
        self._is_required = True

    def tokens(self) -> dict[str, Token]:
        """All tokens by key id, including revoked and expired ones."""
        self._catch_up()
        return self._tokens

    def grants(self) -> dict[str, GrantDocument]:
        """All grants by key."""
        self._catch_up()
        return self._grants

    def authenticated(
        self, token: str, digest: str = "", *, may_be_expired: bool = False
    ) -> Principal | None:
        """The principal of a token; None if it is invalid, expired or revoked. `digest` is its hash."""
        self._catch_up()
        digest = digest or token_hash(token)
        holder = self._holders.get(digest)
        if holder is None:
            known = self._tokens.get(key_id_of(token) or "")
            if known is None or known.revoked or not hmac.compare_digest(known.sha256, digest):
                return None
            holder = self._holders[digest] = self.principal(known.principal), parse_time(known.expires_at)
        principal, expires_at_us = holder
        return principal if may_be_expired or self._clock_us() < expires_at_us else None

    def valid_token(self, key_id: str) -> Token | None:
        """The token with this key id; None if it is unknown, expired or revoked."""
        known = self.tokens().get(key_id)
        if known is None or known.revoked or self._clock_us() >= parse_time(known.expires_at):
            return None
        return known

    def is_void(self, key_id: str, *, may_be_expired: bool = False) -> bool:
        """Whether the token with this key id is known to be expired or revoked."""
        if (known := self.tokens().get(key_id)) is None:
            return False
        return known.revoked if may_be_expired else self.valid_token(key_id) is None

    def principal(self, name: str) -> Principal:
        """A principal with its grants, if any."""
        self._catch_up()
        return self._principals.get(name) or Principal(name, ())

    def person(self, name: str, groups: tuple[str, ...]) -> Principal:
        """A person with their own grants and those of their groups."""
        self._catch_up()
        holders = filter(None, map(self._principals.get, (name, *groups)))
        return Principal(name, tuple(dict.fromkeys(each for one in holders for each in one.grants)), groups)

    def absent(self, name: str) -> Principal:
        """Look up a principal by name, without credentials. A person gets their last recorded groups."""
        self._catch_up()
        recorded = self._memberships.get(_key_part(name))
        return self.person(name, () if recorded is None else recorded.groups)

    def _catch_up(self) -> None:
        size = self.size
        if self._size == size:
            return
        journal = self._store.journal(ACCESS_LEDGER)
        for seq in range(self._size, size):
            for leaf, row in journal.revisions(journal.block(seq)):
                self._take(seq, json.loads(leaf), row.payload)
        self._size = size
        self._holders.clear()
        granted: dict[str, list[Grant]] = {}
        for each in self._grants.values():
            granted.setdefault(each.principal, []).append(Grant(each.role, each.ledger, each.table))
        self._principals = {name: Principal(name, tuple(grants)) for name, grants in granted.items()}

    def _take(self, seq: int, leaf: dict[str, str], payload: bytes) -> None:
        table, key = table_name(leaf["table"]), leaf["key"]
        # A document that cannot be decoded, because a newer version wrote it, gives no access.
        try:
            if table == TOKENS_TABLE:
                self._tokens.pop(key, None)
                self._tokens[key] = msgspec.json.decode(payload, type=Token)
            elif table == GRANTS_TABLE:
                self._grants.pop(key, None)
                if payload:
                    self._grants[key] = msgspec.json.decode(payload, type=GrantDocument)
            elif table == PEOPLE_TABLE:
                self._memberships.pop(key, None)
                self._memberships[key] = msgspec.json.decode(payload, type=Membership)
            elif table == SETTINGS_TABLE:
                self._is_recorded = True  # There is only this setting, and it is never deleted.
        except msgspec.MsgspecError as error:
            _log.error("cannot decode a document of $access", seq=seq, key=key, reason=str(error))

    # Changes, on the leader. They raise AccessRefused, NotLeader, ReadFailed, and what Committer.submit does.

    @asynccontextmanager
    async def _change(self) -> AsyncIterator[None]:
        """Serialize changes to tokens and grants, so that each sees the newest state.

        If access control is required but not yet recorded, record it first, so that no token predates it.
        """
        async with self._changing:
            await self._reads.strong()
            if self.is_required and not self.is_recorded:
                await self._write("put", SETTINGS_TABLE, "access_control", {"required": True}, WRITTEN_BY)
            yield

    async def record(self) -> None:
        """Record that the cluster has access control, unless it is recorded."""
        async with self._change():
            pass

    async def add_token(self, key_id: str, token: Token, by: str) -> bool:
        """Add a token; return whether it is new.

        Raises AccessRefused when another token has the key id.
        """
        async with self._change():
            known = self.tokens().get(key_id)
            if known is None:
                await self._write("put", TOKENS_TABLE, key_id, token, by, is_new=True)
            elif known != token:
                raise AccessRefused(
                    f"the key id {key_id} belongs to another token, or to one that was revoked"
                )
            return known is None

    async def add_first(self, key_id: str, token: Token, grant: GrantDocument, by: str) -> None:
        """Add a token and a grant for its principal, unless there has ever been a token."""
        async with self._change():
            if not self.tokens():
                await self._write("put", GRANTS_TABLE, grant.key, grant, by)
                await self._write("put", TOKENS_TABLE, key_id, token, by, is_new=True)

    async def revoke(self, key_id: str, by: str) -> Token | None:
        """Revoke a token permanently and return it; None if there is none."""
        async with self._change():
            found = self.tokens().get(key_id)
            if found is not None and not found.revoked:
                found = msgspec.structs.replace(found, revoked=True)
                await self._write("put", TOKENS_TABLE, key_id, found, by)
        await self._settle()
        return found

    async def add_grant(self, grant: GrantDocument, by: str) -> bool:
        """Add a grant; return whether it is new."""
        async with self._change():
            is_new = grant.key not in self.grants()
            if is_new:
                await self._write("put", GRANTS_TABLE, grant.key, grant, by)
            return is_new

    async def remove_grant(self, grant: GrantDocument, by: str) -> bool:
        """Remove a grant; return whether it existed."""
        async with self._change():
            exists = grant.key in self.grants()
            if exists:
                await self._write("delete", GRANTS_TABLE, grant.key, None, by)
        await self._settle()
        return exists

    async def record_groups(self, person: Principal) -> None:
        """Record a person's groups, so that any leader can check their permissions without their token."""
        if not is_provided(person.name):
            return
        async with self._change():
            groups = tuple(each for each in person.groups if self.principal(each).grants)
            if groups != self.absent(person.name).groups:
                document = Membership(person.name, groups)
                await self._write("put", PEOPLE_TABLE, _key_part(person.name), document, person.name)

    async def _settle(self) -> None:
        """Wait for the writes that were admitted before a revocation; those of bulk loads wait longest.

        Raises NotLeader and CommitUnknown.
        """
        try:
            await self._committer.settle()
        except CommitError as error:
            detail = "access is revoked, but writes that were admitted before may still be committed"
            raise CommitUnknown(None, detail) from error

    async def _write(
        self,
        op: Literal["put", "delete"],
        table: str,
        key: str,
        document: object,
        by: str,
        *,
        is_new: bool = False,
    ) -> None:
        """Put or delete a document of $access. With `is_new`, the key must be unused.

        That condition keeps a delayed command from restoring a token that another leader has revoked while
        the command waited in this node's queue.
        """
        stamps = self._stamps
        refused = await make_table(self._store, self._committer, stamps, ACCESS_LEDGER, table)
        if refused is None:
            payload = b"" if document is None else canonicalize(msgspec.to_builtins(document))
            at = stamps.now_us()
            conditions = (Condition(table, key, None, None, "absent"),) if is_new else ()
            operation = Operation(op, table, key, payload, stamps.salt())
            outcome = await self._committer.submit(
                Transact(ACCESS_LEDGER, stamps.transaction_id(at), at, by, (operation,), conditions)
            )
            refused = outcome if isinstance(outcome, Refused) else None
        if refused is not None:
            raise AccessRefused(refused.detail)


class AccessRefused(Exception):
    """The change is not allowed. Nothing was written."""
