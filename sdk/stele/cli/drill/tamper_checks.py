"""Checks of a tampered node: by a client, an auditor and its peers."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import msgspec

from stele.audit.auditor import Auditor
from stele.audit.journal_copy import CopyHead, JournalCopy
from stele.cli.drill.demo_client import DemoNode
from stele.client import Client, SteleError, VerificationFailed
from stele.client.trust.policy import TrustPolicy

LOOK_TIMEOUT_S = 10.0


class TamperCheck(NamedTuple):
    """Whether and how a client, an auditor or a node detected the tampering in a drill."""

    who: str
    noticed: bool
    how: str


def node_bound(node: DemoNode, policy: str) -> Client:
    """Create a client that uses only this node, and has no keys or checkpoints saved from earlier runs."""
    return Client([node.http], trust=TrustPolicy.parse(policy), timeout_s=LOOK_TIMEOUT_S, only_these=True)


async def client_looks(
    node: DemoNode, policy: str, ledger: str, table: str, key: str, written: dict[str, Any]
) -> TamperCheck:
    """Report whether a client that verifies proofs under `policy` detects the tampering on `node`.

    The client reads document `key`, whose original content is `written`.
    """
    async with node_bound(node, policy) as client:
        try:
            document = await client.ledger(ledger).get(table, key, consistency="snapshot")
        except VerificationFailed as error:
            return TamperCheck("client", True, f"refuses the answer: {_line(error)}")
        except SteleError as error:
            return TamperCheck("client", True, f"gets no answer from {node.id}: {_line(error)}")
    if document.data != written:
        return TamperCheck("client", False, f"BELIEVES {document.data}")
    return TamperCheck(
        "client", False, "reads the correct document, with its proof: the altered byte is not part of it"
    )


async def auditor_looks(node: DemoNode, policy: str, ledger: str) -> TamperCheck:
    """Replay the journal from the node's own disk, with all its checkpoints."""
    async with node_bound(node, policy) as client:
        with tempfile.TemporaryDirectory(prefix="stele-drill-") as directory:
            try:
                report = await _audited(client, ledger, Path(directory))
            except VerificationFailed as error:
                return TamperCheck(
                    "auditor", True, f"refuses the journal: {_line(error).partition(' (evidence')[0]}"
                )
            except SteleError as error:
                return TamperCheck("auditor", True, f"gets no journal from {node.id}: {_line(error)}")
    return TamperCheck(
        "auditor", False, f"finds {report} valid blocks: the altered byte is not part of the journal"
    )


async def _audited(client: Client, name: str, directory: Path) -> int:
    ledger = client.ledger(name)
    guard = await ledger.guard_of_the_past()
    copy = JournalCopy(directory, CopyHead(1, name, guard.ledger_id, guard.origin))
    try:
        auditor = Auditor(ledger, guard.ledger_id, guard.origin, guard.log, copy, own=True)
        return (await auditor.follow_once()).size
    finally:
        copy.close()


async def serves(node: DemoNode) -> bool:
    """Whether the node reports that it is ready."""
    timeout = aiohttp.ClientTimeout(total=LOOK_TIMEOUT_S)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout) as session,
            session.get(f"{node.http}/readyz") as response,
        ):
            return response.status == 200
    except (aiohttp.ClientError, TimeoutError):
        return False


async def alarms_of(peers: Sequence[DemoNode]) -> list[str]:
    """The alarms of the other nodes, from their /readyz."""
    found: list[str] = []
    timeout = aiohttp.ClientTimeout(total=LOOK_TIMEOUT_S)
    async with aiohttp.ClientSession(timeout=timeout) as session:
        for peer in peers:
            try:
                async with session.get(f"{peer.http}/readyz") as response:
                    alarms = msgspec.json.decode(await response.read(), type=dict[str, Any]).get("alarms", [])
            except (aiohttp.ClientError, TimeoutError, msgspec.DecodeError):
                continue
            found += [f"{peer.id}: {alarm}" for alarm in alarms]
    return found


def _line(error: Exception) -> str:
    """The error's first line, without the checkpoints of a failed verification."""
    return str(error).partition("\n")[0]
