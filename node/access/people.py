"""Verifies the tokens of the OpenID provider, and finds the person and the groups that they name."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import Any, NamedTuple

import msgspec
from joserfc import jws
from joserfc.errors import JoseError

from node import limits
from node.access.provider import Provider, PublicKey
from node.access.roles import GROUP_PREFIX, PERSON_PREFIX, PROVIDED_NAME_RULE, is_provided
from node.config import Config

ALGORITHMS = (
    *(f"{family}{bits}" for family in ("RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
    "Ed25519",
)
"""Only asymmetric ones: with an HMAC, the provider's public key would be enough to sign."""

NOT_BEFORE_LEEWAY_S = 60
"""How far the provider's clock may be ahead of the cluster's."""

VERIFIED_MAX = 1_024
"""Tokens whose signature need not be verified again."""

_VERIFICATION_CLAIMS = ("email_verified", "xms_edov")
"""The standard claim, and that of Microsoft Entra ID."""
_TRUE = (True, "true", "True", "1")
"""Some providers send booleans as text."""

_JWS = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
_JWS.max_header_length = limits.HEADER_SIZE_BYTES_MAX  # Some providers put certificates there.
_JWS.max_signature_length = 2_048


class TokenRefused(Exception):
    """The token names nobody. The message completes "the sign-in token …", and quotes nothing of it."""


class KeyUnknown(TokenRefused):
    """The token may be signed with a key that is newer than the cached ones."""


class Person(NamedTuple):
    """What a verified token says. `name` and `groups` are principals."""

    name: str
    groups: tuple[str, ...]
    expires_at_s: float
    nonce: object
    clients: tuple[str, ...]
    """The party that the token was issued to, or else its audiences."""


class _Claims(msgspec.Struct):
    iss: str
    aud: str | tuple[str, ...]
    exp: float
    nbf: float = 0.0
    azp: str | None = None


class People:
    """Verifies tokens with the cached keys of the provider."""

    def __init__(self, config: Config, provider: Provider, clock_us: Callable[[], int]) -> None:
        self.is_enabled = bool(config.oidc_issuer)
        self._config = config
        self._audiences = frozenset(filter(None, (*config.oidc_audiences, config.oidc_client_id)))
        self._provider = provider
        self._clock_us = clock_us
        self._keys = provider.keys
        self._verified: dict[bytes, Person] = {}

    async def verify(self, token: str) -> Person:
        """As `verify_known`, but fetch the keys if the token names another one.

        Raises TokenRefused, and Problem (provider-unreachable, overloaded).
        """
        try:
            return self.verify_known(token)
        except KeyUnknown:
            await self._provider.fetch_again()
        return self.verify_known(token)

    def verify_known(self, token: str) -> Person:
        """The person that a token names now. Raises TokenRefused."""
        if self._keys is not self._provider.keys:
            self._keys = self._provider.keys
            self._verified.clear()
        now_s, digest = self._clock_us() / 1_000_000, sha256(token.encode()).digest()
        person = self._verified.get(digest)
        if person is None:
            person = self._verify(token, now_s)
            if len(self._verified) >= VERIFIED_MAX:
                del self._verified[next(iter(self._verified))]
            self._verified[digest] = person
        if now_s >= person.expires_at_s:
            raise TokenRefused("has expired: sign in again")
        return person

    def _verify(self, token: str, now_s: float) -> Person:
        try:
            signed = jws.extract_compact(token.encode(), registry=_JWS)
            _JWS.check_header(signed.headers())
            claims = msgspec.json.decode(signed.payload, type=dict[str, Any])
        except (JoseError, ValueError, TypeError, AttributeError, RecursionError) as error:
            raise TokenRefused("is no JSON Web Token") from error
        if signed.headers()["alg"] not in ALGORITHMS:
            raise TokenRefused(f"must be signed with one of {', '.join(ALGORITHMS)}")
        # The claims come first, so that tokens for other services cause no fetch of keys.
        person = self._person(claims, now_s)
        key_id = signed.headers().get("kid")
        keys = [each for each in self._keys if key_id is None or each.kid == key_id]
        if any(_is_signed_with(signed, each) for each in keys):
            return person
        refusal = TokenRefused if keys and key_id is not None else KeyUnknown
        raise refusal("is not signed with a key of the provider")

    def _person(self, claims: dict[str, Any], now_s: float) -> Person:
        config = self._config
        try:
            stated = msgspec.convert(claims, _Claims)
        except msgspec.ValidationError as error:
            raise TokenRefused("needs the claims iss, aud and exp, with their standard types") from error
        audiences = (stated.aud,) if isinstance(stated.aud, str) else stated.aud
        if stated.iss != config.oidc_issuer:
            raise TokenRefused("is of another issuer than oidc_issuer")
        if self._audiences.isdisjoint(audiences):
            raise TokenRefused("is for another audience than oidc_audiences")
        if now_s >= stated.exp:
            raise TokenRefused("has expired: sign in again")
        if now_s + NOT_BEFORE_LEEWAY_S < stated.nbf:
            raise TokenRefused("is not valid yet: compare the clocks of provider and cluster")
        if "events" in claims:
            raise TokenRefused("reports an event, such as a sign-out")
        name = _claim(claims, config.oidc_name_claim)
        if not isinstance(name, str) or not is_provided(PERSON_PREFIX + name):
            raise TokenRefused(f"needs the claim {config.oidc_name_claim!r}, with {PROVIDED_NAME_RULE}")
        if config.oidc_name_claim != "sub":  # The provider assigns a subject, even if it is an address.
            _check_address(name, claims, is_trusted=config.oidc_trust_addresses)
        clients = audiences if stated.azp is None else (stated.azp,)
        groups = _groups(_claim(claims, config.oidc_groups_claim))
        return Person(PERSON_PREFIX + name, groups, stated.exp, claims.get("nonce"), clients)


def _check_address(name: str, claims: dict[str, Any], *, is_trusted: bool) -> None:
    """Raise TokenRefused if the name is an e-mail address that the person may not own."""
    email = claims.get("email")
    is_email = isinstance(email, str) and email.encode().lower() == name.encode().lower()
    if not is_email and "@" not in name:
        return
    # These claims describe `email`, not an address in another claim.
    stated = [claims[each] for each in _VERIFICATION_CLAIMS if is_email and claims.get(each) is not None]
    if any(each not in _TRUE for each in stated):
        raise TokenRefused("has an e-mail address that the provider has not verified")
    if not stated and not is_trusted:
        raise TokenRefused(
            "names the person by an e-mail address, but does not say that it is verified: let the provider "
            "send it as email with email_verified or xms_edov, or set oidc_trust_addresses"
        )


def _is_signed_with(signed: jws.CompactSignature, key: PublicKey) -> bool:
    try:
        return jws.validate_compact(signed, key, registry=_JWS)
    except (JoseError, ValueError, TypeError):  # The key is for another algorithm.
        return False


def _claim(claims: dict[str, Any], name: str) -> object:
    """A claim by its name, or by a path such as realm_access.roles; None if there is none."""
    if name in claims:
        return claims[name]
    found: object = claims
    for step in name.split("."):
        found = found.get(step) if isinstance(found, dict) else None
    return found


def _groups(claim: object) -> tuple[str, ...]:
    """The principals of one group or a list, without those that no grant can name."""
    listed = claim if isinstance(claim, list) else [claim]
    names = {GROUP_PREFIX + each for each in listed if isinstance(each, str)}
    return tuple(sorted(filter(is_provided, names)))
