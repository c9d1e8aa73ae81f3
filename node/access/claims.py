"""Finds a person's name and groups in the claims of the OpenID provider. No I/O.

The `sources` are a token's claims, followed by the response of UserInfo if it was asked. The first source
that has a claim decides its value.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from node.access.roles import GROUP_PREFIX, PERSON_PREFIX, PROVIDED_NAME_RULE, is_provided
from node.config import Config

Claims = dict[str, Any]

_VERIFICATION_CLAIMS = ("email_verified", "xms_edov")
"""Claims that mark an e-mail address as verified: OpenID's, and Microsoft Entra ID's."""
_TRUE = (True, "true", "True", "1")
"""The claim values that mean true. Some providers send booleans as text."""

_AUTH0_PROGRAM = re.compile(r"[A-Za-z0-9_-]+@clients")
"""The subject that Auth0 gives to a program. Despite the `@`, it is not an email address."""

_STEP = re.compile(r'"([^"]+)"|([^.]+)')


class TokenRefused(Exception):
    """A sign-in token does not identify a principal.

    The message completes "the sign-in token …", and never quotes the token.
    """


def name_in(config: Config, *sources: Claims, may_be_program: bool = False) -> str:
    """The principal that the claims name. Raises TokenRefused."""
    path, is_subject = config.oidc_name_claim, config.oidc_name_claim == "sub"
    if may_be_program and config.oidc_program_claim and _claim(sources, path) is None:
        path, is_subject = config.oidc_program_claim, False  # A program must not get a person's address.
    name = _claim(sources, path)
    if not isinstance(name, str) or not is_provided(PERSON_PREFIX + name):
        raise TokenRefused(f"needs the claim {path!r}, with {PROVIDED_NAME_RULE}")
    is_subject |= path == "sub" and _AUTH0_PROGRAM.fullmatch(name) is not None
    # The provider assigns a subject, even if it is an address.
    verdicts = None if is_subject else _verdicts(name, sources)
    if verdicts is not None and not all(verdicts):
        raise TokenRefused("has an e-mail address that the provider has not verified")
    if verdicts == [] and not config.oidc_trust_addresses:
        raise TokenRefused(
            "names the person by an e-mail address, but does not say that it is verified: let the provider "
            "send it as email with email_verified or xms_edov, or set oidc_trust_addresses"
        )
    return PERSON_PREFIX + name


def groups_in(config: Config, *sources: Claims) -> tuple[str, ...]:
    """The `group:NAME` principals in the groups claim, sorted. Invalid names are skipped."""
    claim = _claim(sources, config.oidc_groups_claim)
    listed = claim if isinstance(claim, list) else [claim]
    names = {GROUP_PREFIX + each for each in listed if isinstance(each, str)}
    return tuple(sorted(filter(is_provided, names)))


def lacks_name(config: Config, claims: Claims) -> bool:
    """Whether the name claim is missing, or is an e-mail address with no verification claim."""
    name = _claim([claims], config.oidc_name_claim)
    return not isinstance(name, str) or (config.oidc_name_claim != "sub" and _verdicts(name, [claims]) == [])


def lacks_groups(config: Config, *sources: Claims) -> bool:
    """Whether the settings name a claim for groups, and no source has that claim."""
    return bool(config.oidc_groups_claim) and _claim(sources, config.oidc_groups_claim) is None


def overage_in(config: Config, *sources: Claims) -> str | None:
    """A warning if the provider has left out the groups, as Microsoft Entra ID does beyond 200."""
    path = config.oidc_groups_claim
    is_elsewhere = _claim(sources, f"_claim_names.{path}") is not None
    is_flagged = path == "groups" and _claim(sources, "hasgroups") in _TRUE
    if not lacks_groups(config, *sources) or not (is_elsewhere or is_flagged):
        return None
    return (
        "the roles of your groups are missing, because the provider left the groups out of the token (group "
        "overage): let the provider list only the groups that Stele needs"
    )


def _verdicts(name: str, sources: Sequence[Claims]) -> list[bool] | None:
    """The values of claims such as `email_verified` for `name`; None if it is not an e-mail address."""
    # A source describes its own `email`, not an address in another claim or source.
    describing = [
        each
        for each in sources
        if isinstance(email := each.get("email"), str) and email.encode().lower() == name.encode().lower()
    ]
    if not describing and "@" not in name:
        return None
    stated = (each.get(claim) for each in describing for claim in _VERIFICATION_CLAIMS)
    verdicts = [each in _TRUE for each in stated if each is not None]
    # A source without `email` cannot confirm the address in the other source, but it can deny it.
    unnamed = (each.get(claim) for each in sources if "email" not in each for claim in _VERIFICATION_CLAIMS)
    return verdicts + [False for each in unnamed if describing and each not in (None, *_TRUE)]


def _claim(sources: Sequence[Claims], path: str) -> object:
    """A claim by its name, or by a path such as resource_access."a.example".roles; else None."""
    steps = [quoted or plain for quoted, plain in _STEP.findall(path)]
    for claims in sources:
        found: object = claims
        for step in [path] if path in claims or not steps else steps:
            found = found.get(step) if isinstance(found, dict) else None
        if found is not None:
            return found
    return None
