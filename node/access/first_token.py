"""Registers the first API token, which `steled init` creates with the cluster."""

from __future__ import annotations

import asyncio
import time

import structlog

from consensus.errors import ConsensusError
from consensus.replica import Replica
from node.access.registry import AccessRefused, GrantDocument, Registry, Token
from node.access.roles import ROOT
from node.ledger.committer import CommitError
from stele.format.api_token import key_id_of, token_hash
from stele.format.times import format_time

_log = structlog.get_logger("node.access")

PRINCIPAL = "admin"
_PAUSE_S = 0.3
"""The pause between attempts to register the first API token."""

_VALID_US = 365 * 86_400_000_000


def first_token_of(token: str) -> str:
    """The setting `first_token` for a token: `<key id>:<SHA-256>`."""
    return f"{key_id_of(token)}:{token_hash(token)}"


async def give_first_token(setting: str, registry: Registry, replica: Replica) -> None:
    """Register the admin API token in `setting` (`key_id:sha256`) if the cluster has never had a token.

    The leader does it; other nodes wait until it is done.
    """
    key_id, _, sha256 = setting.partition(":")
    while not registry.tokens():
        if replica.is_leader:
            token = Token(PRINCIPAL, sha256, format_time(time.time_ns() // 1000 + _VALID_US))
            try:
                await registry.add_first(
                    key_id, token, GrantDocument(principal=PRINCIPAL, role="admin"), ROOT.name
                )
            except (ConsensusError, CommitError, AccessRefused) as error:
                _log.info("could not record the first API token; retrying", reason=str(error))
        await asyncio.sleep(_PAUSE_S)
