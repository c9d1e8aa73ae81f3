"""Authentication and authorization of requests.

A node uses the tokens and grants that it has applied. A follower may lag behind, so it asks the leader before
it refuses credentials. A new leader first applies the entries of its predecessors.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import time
from typing import cast

import msgspec
import structlog
from aiohttp import hdrs

from consensus.errors import NotLeader, ReadFailed
from consensus.replica import Replica
from node.access.claims import TokenRefused
from node.access.http_tls import certified_principal, expiry_s
from node.access.node_requests import HARDWARE_MAC, SCHEME, NodeRequests
from node.access.people import People, TokenExpired
from node.access.rate_limit import RateLimit
from node.access.registry import Registry
from node.access.roles import (
    ANONYMOUS,
    NOBODY,
    NODE,
    PRINCIPAL,
    RESERVED,
    ROOT,
    Grant,
    Permission,
    Principal,
    require,
)
from node.access.shares import Shares
from node.api.edge.carried import carried
from node.api.edge.connection import Connection
from node.api.edge.forward import Forwarder
from node.api.edge.route import FORWARDED_EXPIRY, FORWARDED_KEY, Call
from node.config import Config
from node.ledger.reads import Reads
from node.problems import Problem
from stele.format.api_token import is_sign_in_token, token_hash
from stele.wire.problem_rules import EXPIRED_RULE

DENIALS_WAITING_MAX = 64
"""Requests with credentials unknown to this node that may wait for the leader's check at the same time."""

CERTIFICATES_NOTED_MAX = 1_024
PERMITTED_KEPT_MAX = 64

_log = structlog.get_logger("node.access")

_WITH_LOG_KEY = {principal.name: principal for principal in (NODE, ROOT)}
"""Principals that are authenticated with the log key, and have no grants in the registry."""

_CHALLENGE = {"WWW-Authenticate": 'Bearer realm="stele"'}
_STILL_STARTING = "the cluster has not recorded its first API token yet"


class _Sender(msgspec.Struct):
    """The leader's view of a request's sender (GET /v1/access/whoami)."""

    principal: str
    access_control: bool
    grants: list[Grant]
    further_grants: tuple[Grant, ...] = ()
    groups: tuple[str, ...] = ()


class Gate:
    """Authenticates each request, and enforces the permission of its route."""

    def __init__(
        self,
        config: Config,
        registry: Registry,
        node_requests: NodeRequests,
        replica: Replica,
        reads: Reads,
        forwarder: Forwarder,
        people: People,
    ) -> None:
        self._people = people
        self._cluster = config.cluster
        self._has_first_token = bool(config.first_token)
        self._registry = registry
        self._node_requests = node_requests
        self._replica = replica
        self._reads = reads
        self._forwarder = forwarder
        self._rate_limit = RateLimit(config.requests_per_s)
        self._in_progress = Shares()
        self.certificate_ends_s: dict[str, float] = {}
        """When the last client certificate of each principal expires."""
        self._asking = 0
        self._has_heard = False
        """Whether, since this node started, a leader has confirmed that access control is off."""
        self._asking_access_mode = asyncio.Lock()

    @property
    def is_open(self) -> bool:
        """Whether the cluster has no access control, as far as this node knows."""
        return not self._registry.is_required

    @property
    def _admits_all(self) -> bool:
        """Whether to admit everybody.

        Access control may have been turned on while this node was down, or before it lost its disk, so it
        first asks the leader.
        """
        return self._has_heard and not self._registry.is_required

    async def admit(self, call: Call) -> None:
        """Authenticate, authorize and count a request.

        Raises Problem (unauthenticated, forbidden, rate-limited, not-a-member, overloaded, no-leader,
        provider-unreachable).
        """
        if call.route.permission not in ("public", "monitor"):
            self._forwarder.check_membership()
        if not self._has_heard and self.is_open:
            if call.route.is_without_contents:
                return
            await self._ask_access_mode(call)
        if self._admits_all:
            if hdrs.AUTHORIZATION in call.request.headers:
                self._name_signed_sender(call)
            return
        if call.route.permission == "public":  # Health probes are never refused.
            with suppress(Problem):  # The route then treats the sender as one without credentials.
                await self._signed_in(call)
            await self.check(call)
            return
        known = self._principal(call) or await self._signed_in(call)
        if known is not None:  # Count denied requests, too.
            call.principal = known
            self.count(call)
            # Only a denial and a new leader need the newest state of access control.
            if self._permits(call, known) and not self._replica.is_new_leader:
                return
        await self.check(call)
        if known is None:
            self.count(call)

    def _name_signed_sender(self, call: Call) -> None:
        """Take the sender's name from an Authorization header signed with the log key.

        This is for clusters without access control. The demo names its sample's authors this way.
        """
        if (call.header("Authorization") or "").startswith(f"{SCHEME} "):
            signed = self._principal(call)
            if signed is not None and signed.name not in RESERVED:
                call.principal = Principal(signed.name, ANONYMOUS.grants)

    async def _signed_in(self, call: Call) -> Principal | None:
        """Verify a sign-in token and return its principal; None for other credentials.

        This may fetch the identity provider's key. Raises Problem (unauthenticated, provider-unreachable,
        overloaded) without asking the leader, which knows no more and may itself be waiting for the provider.
        """
        token = bearer_token(call)
        if token is None or not self._people.is_enabled or not is_sign_in_token(token):
            return None
        try:
            person = await self._people.verify(token)
        except TokenExpired as refusal:
            raise _expired(f"the sign-in token {refusal}") from refusal
        except TokenRefused as refusal:
            raise Problem("unauthenticated", f"the sign-in token {refusal}", headers=_CHALLENGE) from refusal
        return self._registry.person(person.name, person.groups)

    async def check_again(self, call: Call) -> None:
        """Check the sender of an admitted request that has waited, for its body or for a leader.

        Raises Problem as `check`.
        """
        if not call.route.is_without_contents:
            await self.check(call)

    async def admits_all(self, call: Call) -> bool:
        """Whether access control is off. For handlers that do their own authentication, such as QLDB's.

        Raises Problem (no-leader, overloaded) while this node does not know.
        """
        if self.is_open and not self._has_heard:
            await self._ask_access_mode(call)
            await self.check(call)
        return self._admits_all

    async def may_name_ledgers(self, call: Call) -> bool:
        """Whether metrics and alarms may show the names of ledgers to this sender.

        False while this node cannot find out whether access control is on. If this call discovers that it is
        on, the request is checked again, which may raise Problem (unauthenticated, forbidden).
        """
        if self.is_open and not self._has_heard:
            if self._replica.leader_id is None:
                return False
            try:
                await self.admits_all(call)
            except (NotLeader, ReadFailed):
                return False
            except Problem as problem:
                if problem.status != 503:
                    raise
                return False
        return call.principal.may("monitor")

    async def until_current(self) -> None:
        """On a new leader, wait for revocations that its predecessor has acknowledged.

        Raises NotLeader and ReadFailed.
        """
        if self._replica.is_new_leader and not self.is_open:
            await self._reads.strong()

    async def _ask_access_mode(self, call: Call) -> None:
        """Ask the leader whether there is access control. Raises Problem (no-leader)."""
        async with self._asking_access_mode:
            if self._has_heard or not self.is_open:
                return
            if self._replica.is_leader:
                await self._reads.strong()
                self._has_heard = True
                return
            status, body = await self._forwarder.ask_who(call)
            if status == 200:
                self._has_heard = not _sender(body).access_control

    def count(self, call: Call) -> None:
        """Count a request of the principal, until `release`. Raises Problem (rate-limited)."""
        name = call.principal.name
        if name in _WITH_LOG_KEY or ((request := carried(call)) is not None and request.is_counted):
            return
        if not self._rate_limit.take(name):
            raise too_fast(call)
        self.release(call)
        # A request that waits for the node holds a connection that cannot be evicted.
        if self._in_progress.has_its_share(name, cast(Connection, call.request.protocol).connections_max):
            raise Problem(
                "rate-limited",
                f"{name!r} has reached its limit of concurrent requests on this node; send fewer at once",
                headers={"Connection": "close"},
                limit=self._in_progress.held_by(name),
            )
        self._in_progress.take(name)
        call.counted_for = name

    def count_writes(self, call: Call, wanted: int) -> int:
        """Charge up to `wanted` writes to the sender's rate limit; return how many are allowed.

        The first write is always allowed, because the request itself was already admitted.
        """
        allowed = 1 if call.counted_for is not None else wanted
        while allowed < wanted and self._rate_limit.take(call.principal.name):
            allowed += 1
        return allowed

    def release(self, call: Call) -> None:
        """Stop counting a request towards its principal's limit of concurrent requests."""
        if call.counted_for is not None:
            self._in_progress.release(call.counted_for)
            call.counted_for = None

    async def check(self, call: Call) -> None:
        """Authenticate and authorize a request, as of now.

        Streams repeat this while they run, so that a revocation ends them. Raises Problem (unauthenticated,
        forbidden, overloaded, no-leader, provider-unreachable).
        """
        if not call.route.is_without_contents:
            await self.until_current()
        try:
            self.check_known(call)
        except Problem:
            # Only this node sees the client's certificate, which may have expired since its admission.
            if not self.is_open and call.header("Authorization") is None and self._certified(call) is None:
                raise
        else:
            return
        await self._signed_in(call)
        if self._asking >= DENIALS_WAITING_MAX:
            raise Problem("overloaded", "too many requests come with credentials that this node cannot check")
        self._asking += 1
        try:
            if self._replica.is_leader:
                await self._reads.strong()  # A new leader may not have applied all entries of the last one.
                self._has_heard |= self.is_open  # It may have asked the last one in vain.
                self.check_known(call)
            else:
                self._require(call, await self._known_to_leader(call))
        finally:
            self._asking -= 1

    def check_known(self, call: Call) -> None:
        """Authenticate and authorize a request locally, without asking the leader.

        Raises Problem (unauthenticated, forbidden).
        """
        if not self._admits_all:
            self._require(call, self._principal(call))

    def _require(self, call: Call, principal: Principal | None) -> None:
        route = call.route
        if route.permission == "public":
            call.principal = principal or NOBODY
            return
        if principal is None:
            raise self._unauthenticated(call)
        call.principal = principal
        require(principal, route.permission, *call.names[route.scope_names], partly=route.by_table)

    def _permits(self, call: Call, principal: Principal) -> bool:
        """Whether the principal has the permission of the request's route."""
        route = call.route
        names = call.names[route.scope_names]
        asked = route.permission, route.by_table, names
        if asked not in principal.permitted:
            if not principal.may(route.permission, *names, partly=route.by_table):
                return False
            if len(principal.permitted) >= PERMITTED_KEPT_MAX:
                principal.permitted.clear()
            principal.permitted.add(asked)
        return True

    async def _known_to_leader(self, call: Call) -> Principal | None:
        """Ask the leader who sends a request; None for invalid credentials.

        Raises Problem (no-leader).
        """
        status, body = await self._forwarder.ask_who(call)
        if status == 401:
            return None
        if status == 200:
            found = _sender(body)
            if not found.access_control and not self.is_open:
                return self._principal(call)  # The leader does not know of access control yet.
            return Principal(found.principal, (*found.grants, *found.further_grants), found.groups)
        raise Problem("no-leader", "the leader cannot check these credentials yet")

    def _principal(self, call: Call) -> Principal | None:
        """The sender of a request; None without valid credentials."""
        header = call.request.headers.get(hdrs.AUTHORIZATION)
        if header is None:
            return self._certified(call)
        scheme, _, credentials = header.partition(" ")
        if scheme.lower() == "bearer":
            token = credentials.strip()
            hashes = cast(Connection, call.request.protocol).token_hashes
            if token not in hashes:
                hashes.clear()
                hashes[token] = token_hash(token)
            holder = self._registry.authenticated(token, hashes[token], may_be_expired=call.may_be_expired)
            return holder or self._known_person(call, token)
        if scheme == SCHEME:
            if self._registry.is_void(call.header(FORWARDED_KEY) or "", may_be_expired=call.may_be_expired):
                return None  # The node that checked the signature did not know this yet.
            expires = "" if call.may_be_expired else call.header(FORWARDED_EXPIRY) or ""
            if expires.isascii() and expires.isdecimal() and time() >= float(expires):
                return None
            signed = call if (request := carried(call)) is None else request.carrier
            name = self._node_requests.principal(
                signed.method, signed.raw_path, credentials, signed.age_s, call.header(HARDWARE_MAC)
            )
            return None if name is None else _WITH_LOG_KEY.get(name) or self._named(name)
        return None

    def _known_person(self, call: Call, token: str) -> Principal | None:
        """The person of a sign-in token that a cached key has signed."""
        if not self._people.is_enabled or not is_sign_in_token(token):
            return None
        try:
            person = self._people.verify_known(token, may_be_expired=call.may_be_expired)
        except TokenRefused:
            return None
        return self._registry.person(person.name, person.groups)

    def _certified(self, call: Call) -> Principal | None:
        """The principal that the client certificate names."""
        certificate = cast(Connection, call.request.protocol).certificate
        if certificate is None:
            return None
        name = certified_principal(certificate, self._cluster, may_be_expired=call.may_be_expired)
        if name is None:
            return None
        self.certificate_ends_s[name] = expiry_s(certificate)
        if len(self.certificate_ends_s) > CERTIFICATES_NOTED_MAX:
            del self.certificate_ends_s[next(iter(self.certificate_ends_s))]
        return self._named(name)

    def allows(self, name: str, permission: Permission, ledger: str, table: str) -> bool:
        """Whether a principal, who need not be the sender, has the permission on a table now."""
        principal = _WITH_LOG_KEY.get(name) or self._registry.absent(name)
        return self.is_open or principal.may(permission, ledger, table)

    def _named(self, name: str) -> Principal | None:
        if name in RESERVED or not PRINCIPAL.fullmatch(name):
            return None
        return self._registry.principal(name)

    def check_first_token(self) -> None:
        """Raise Problem (starting) until the token from the setting `first_token` is registered."""
        if self._has_first_token and not self.is_open and not self._registry.tokens():
            raise Problem("starting", _STILL_STARTING)

    def _unauthenticated(self, call: Call) -> Problem:
        """The 401 answer. Only the holder of an expired token learns what is wrong with the credentials."""
        token = bearer_token(call) or ""
        holder = self._registry.authenticated(token, may_be_expired=True)
        if holder is not None and self._registry.authenticated(token) is None:
            return _expired(f"the API token has expired: replace it with stele token create {holder.name}")
        detail = "send a valid API token: Authorization: Bearer stele_…"
        if self._people.is_enabled:
            detail += ", or a JSON Web Token of the sign-in provider"
        if self._replica.is_leader and not self._registry.tokens():
            if self._has_first_token:
                return Problem("starting", _STILL_STARTING)
            detail = "there is no API token yet; make the first one on a node's host, with steled token"
        return Problem("unauthenticated", detail, headers=_CHALLENGE)


def _expired(detail: str) -> Problem:
    return Problem("unauthenticated", detail, headers=_CHALLENGE, rule=EXPIRED_RULE)


def too_fast(call: Call) -> Problem:
    """The problem for a request or a write beyond its sender's rate limit."""
    return Problem("rate-limited", f"{call.principal.name!r} sends more requests a second than a node allows")


def bearer_token(call: Call) -> str | None:
    """The token in a request's header Authorization."""
    scheme, _, credentials = (call.header("Authorization") or "").partition(" ")
    return credentials.strip() if scheme.lower() == "bearer" else None


def _sender(body: bytes) -> _Sender:
    """Read the leader's answer about a request's sender. Raises Problem (no-leader)."""
    try:
        return msgspec.json.decode(body, type=_Sender)
    except msgspec.DecodeError as error:
        _log.error("the leader's answer about a principal cannot be read", reason=str(error))
        raise Problem("no-leader", "the leader cannot check these credentials yet") from error
