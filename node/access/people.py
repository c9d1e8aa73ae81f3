"""Verifies the tokens of the OpenID provider, and the console's sessions.

A session is normally the ID token itself. If claims had to be fetched from the UserInfo endpoint, whose
response is unsigned, the session is instead a JSON Web Token with an HMAC. The HMAC key is derived from the
log's current key, which every node has and no client does. The session ends when the ID token expires, or
when the ID token's signing key is withdrawn.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import NamedTuple, TypeVar

import msgspec
import structlog
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from joserfc import jws
from joserfc.errors import JoseError
from joserfc.jwk import OctKey

from node import limits
from node.access.claims import Claims, TokenRefused, groups_in, lacks_groups, lacks_name, name_in, overage_in
from node.access.provider import Provider, ProviderFailed, PublicKey, Tokens
from node.config import Config
from node.problems import Problem
from node.trust.hardware import log_secrets
from stele.format.api_token import is_sign_in_token

ALGORITHMS = (
    *(f"{family}{bits}" for family in ("RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
    "Ed25519",
)
"""The accepted signature algorithms of sign-in tokens.

All are asymmetric: with an HMAC, the provider's public key would be enough to sign.
"""

NOT_BEFORE_LEEWAY_S = 60
"""How far the provider's clock may be ahead of the cluster's."""

VERIFIED_MAX = 1_024
"""The most tokens in the cache of verified tokens."""

_SESSION_HEADER = {"alg": "HS256", "typ": "stele-session"}
_WITHOUT_USER_INFO = (
    "the roles of your groups may be missing, because the provider's UserInfo endpoint failed: sign in "
    "again. The node's log has the reason"
)

_JWS = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
_JWS.max_header_length = limits.HEADER_SIZE_BYTES_MAX  # Some providers put certificates there.
_JWS.max_signature_length = 2_048
_SESSION_JWS = jws.JWSRegistry(algorithms=[_SESSION_HEADER["alg"]])

_log = structlog.get_logger("node.access")

T = TypeVar("T")


class KeyUnknown(TokenRefused):
    """The token may be signed with a key that is newer than the cached ones."""


class TokenExpired(TokenRefused):
    """The token states an expiry time that has passed."""


class Person(NamedTuple):
    """What a verified token says. `name` and `groups` are principals; `warning` explains missing groups."""

    name: str
    groups: tuple[str, ...]
    expires_at_s: float
    warning: str | None


class _Session(msgspec.Struct):
    person: Person
    key: str
    """The thumbprint of the provider's key that signed the ID token."""


class _Standard(msgspec.Struct):
    iss: str
    aud: str | tuple[str, ...]
    exp: float
    nbf: float = 0.0
    azp: str | None = None

    @property
    def audiences(self) -> tuple[str, ...]:
        return (self.aud,) if isinstance(self.aud, str) else self.aud


class People:
    """Verifies tokens with the cached keys of the provider.

    `log_key` returns the log's current private key, or None while this node lacks it.
    """

    def __init__(
        self,
        config: Config,
        provider: Provider,
        log_key: Callable[[], Ed25519PrivateKey | None],
        clock_us: Callable[[], int],
    ) -> None:
        self.is_enabled = bool(config.oidc_issuer)
        self._config = config
        self._audiences = frozenset(filter(None, (*config.oidc_audiences, config.oidc_client_id)))
        self._provider = provider
        self._log_key = log_key
        self._clock_us = clock_us
        self._keys = provider.keys
        self._used_log_key: Ed25519PrivateKey | None = None
        self._verified: dict[bytes, Person] = {}

    async def verify(self, token: str) -> Person:
        """Verify a sign-in token, and return its person.

        Fetches the provider's keys again if the token's signing key is not cached.

        Raises TokenRefused, and Problem (provider-unreachable, overloaded).
        """
        return await self._with_keys(lambda: self.verify_known(token))

    def verify_known(self, token: str, *, may_be_expired: bool = False) -> Person:
        """Verify a token or session with the cached keys; return its person. Raises TokenRefused."""
        log_key = self._log_key()
        if self._keys is not self._provider.keys or self._used_log_key is not log_key:
            self._keys, self._used_log_key = self._provider.keys, log_key
            self._verified.clear()
        digest = sha256(token.encode()).digest()
        person = self._verified.get(digest)
        if person is None:
            person = self._verify(token, may_be_expired)
            if len(self._verified) >= VERIFIED_MAX:
                del self._verified[next(iter(self._verified))]
            self._verified[digest] = person
        if not may_be_expired:
            self._check_expiry(person.expires_at_s)
        return person

    def warning(self, token: str | None) -> str | None:
        """Why a sign-in token lacks the user's groups; None if it has them, or for other credentials."""
        try:
            return self.verify_known(token).warning if token and self.is_enabled else None
        except TokenRefused:
            return None

    async def begin_session(self, tokens: Tokens, nonce: str) -> str:
        """The session for the tokens of a sign-in at the console.

        Raises TokenRefused, ProviderFailed, and Problem (provider-unreachable, overloaded, log-key-missing).
        """
        config = self._config
        signed, claims = _parsed(tokens.id_token)
        stated, key = await self._with_keys(lambda: self._of_provider(signed, claims))
        clients = stated.audiences if stated.azp is None else (stated.azp,)
        if claims.get("nonce") != nonce or config.oidc_client_id not in clients:
            raise TokenRefused("belongs to another sign-in")
        sources, warning = [claims], None
        is_named = not lacks_name(config, claims)
        if not is_named or lacks_groups(config, claims):
            try:
                info = await self._provider.user_info(tokens.access_token)
            except ProviderFailed as error:
                if not is_named:  # UserInfo might have said that the address is not verified.
                    raise
                _log.warning("signing in a person without groups: UserInfo failed", reason=str(error))
                info, warning = None, _WITHOUT_USER_INFO
            if info is not None:
                # OpenID Connect Core, section 5.3.2.
                if not isinstance(info.get("sub"), str) or info["sub"] != claims.get("sub"):
                    raise TokenRefused("has another subject than the provider's UserInfo")
                sources.append(info)
        warning = overage_in(config, *sources) or warning
        person = Person(name_in(config, *sources), groups_in(config, *sources), stated.exp, warning)
        if is_named and person == self._person(claims, stated):
            return tokens.id_token
        session_key = self._session_key()
        if session_key is None:
            raise Problem("log-key-missing", "this node cannot sign a session without the log's current key")
        session = msgspec.json.encode(_Session(person, key.thumbprint()))
        return jws.serialize_compact(_SESSION_HEADER, session, session_key, registry=_SESSION_JWS)

    async def _with_keys(self, verify: Callable[[], T]) -> T:
        try:
            return verify()
        except KeyUnknown:
            await self._provider.fetch_again()
        return verify()

    def _verify(self, token: str, may_be_expired: bool) -> Person:
        signed, claims = _parsed(token)
        if signed.headers() == _SESSION_HEADER:
            return self._of_session(signed)
        return self._person(claims, self._of_provider(signed, claims, may_be_expired)[0])

    def _person(self, claims: Claims, stated: _Standard) -> Person:
        config = self._config
        name = name_in(config, claims, may_be_program=True)
        return Person(name, groups_in(config, claims), stated.exp, overage_in(config, claims))

    def _of_session(self, signed: jws.CompactSignature) -> Person:
        key = self._session_key()
        if key is None or not _is_signed_with(signed, key, _SESSION_JWS):
            raise TokenRefused("is not a current session of this cluster: sign in again")
        session = msgspec.json.decode(signed.payload, type=_Session)
        if all(each.thumbprint() != session.key for each in self._provider.keys):
            raise KeyUnknown("is not signed with a key of the provider")
        return session.person

    def _session_key(self) -> OctKey | None:
        """The key of console sessions. It derives from the OpenID settings, so a change signs users out."""
        config = self._config
        names = config.oidc_name_claim, config.oidc_groups_claim, config.oidc_trust_addresses
        purpose = ["stele console sessions", config.oidc_issuer, config.oidc_client_id, *names]
        secrets = list(log_secrets(self._log_key(), msgspec.json.encode(purpose)))
        # The last secret is the same for a key in a file and in hardware.
        return OctKey.import_key(secrets[-1]) if secrets else None

    def _of_provider(
        self, signed: jws.CompactSignature, claims: Claims, may_be_expired: bool = False
    ) -> tuple[_Standard, PublicKey]:
        """The standard claims of a valid token, and the key that signed it. Raises TokenRefused."""
        if signed.headers()["alg"] not in ALGORITHMS:
            raise TokenRefused(f"must be signed with one of {', '.join(ALGORITHMS)}")
        # The claims come first, so that tokens for other services cause no fetch of keys.
        stated = self._standard(claims)
        if not may_be_expired:
            self._check_expiry(stated.exp)
        key_id = signed.headers().get("kid")
        keys = [each for each in self._provider.keys if key_id is None or each.kid == key_id]
        for each in keys:
            if _is_signed_with(signed, each, _JWS):
                return stated, each
        refusal = TokenRefused if keys and key_id is not None else KeyUnknown
        raise refusal("is not signed with a key of the provider")

    def _standard(self, claims: Claims) -> _Standard:
        if claims.get("token_use") == "access":  # Amazon Cognito names the client in place of an audience.
            claims = {"aud": claims.get("client_id"), **claims}
        try:
            stated = msgspec.convert(claims, _Standard)
        except msgspec.ValidationError as error:
            raise TokenRefused("needs the claims iss, aud and exp, with their standard types") from error
        if stated.iss != self._config.oidc_issuer:
            raise TokenRefused("is of another issuer than oidc_issuer")
        if self._audiences.isdisjoint(stated.audiences):
            raise TokenRefused("is for another audience than oidc_audiences")
        if self._clock_us() / 1_000_000 + NOT_BEFORE_LEEWAY_S < stated.nbf:
            raise TokenRefused("is not valid yet: compare the clocks of provider and cluster")
        if "events" in claims:
            raise TokenRefused("reports an event, such as a sign-out")
        return stated

    def _check_expiry(self, expires_at_s: float) -> None:
        if self._clock_us() / 1_000_000 >= expires_at_s:
            raise TokenExpired("has expired: sign in again")


def _parsed(token: str) -> tuple[jws.CompactSignature, Claims]:
    """A token and its claims, which are not verified yet. Raises TokenRefused."""
    if not is_sign_in_token(token):
        raise TokenRefused("is not a signed JSON Web Token")
    try:
        signed = jws.extract_compact(token.encode(), registry=_JWS)
        _JWS.check_header(signed.headers())
        return signed, msgspec.json.decode(signed.payload, type=Claims)
    except (JoseError, ValueError, TypeError, AttributeError, RecursionError) as error:
        raise TokenRefused("is not a JSON Web Token") from error


def _is_signed_with(signed: jws.CompactSignature, key: PublicKey | OctKey, registry: jws.JWSRegistry) -> bool:
    try:
        return jws.validate_compact(signed, key, registry=registry)
    except (JoseError, ValueError, TypeError):  # The key is for another algorithm.
        return False
