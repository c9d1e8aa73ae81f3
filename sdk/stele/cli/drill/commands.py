"""`stele drill tamper`: corrupt a demo node's data, and show how that is detected."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated, Any, Literal

from cyclopts import App, Parameter

from stele.cli.drill.demo_client import Altered, Demo, DemoClient, DemoNode, NodeOutcome
from stele.cli.drill.rewrite import rewrite
from stele.cli.drill.tamper_checks import (
    TamperCheck,
    alarms_of,
    auditor_looks,
    client_looks,
    node_bound,
    serves,
)
from stele.cli.options.connection import OUTPUT, Output, read_policy
from stele.cli.process.exits import Exit, UsageError, complain
from stele.client import Client, SteleError, Unavailable
from stele.client.trust.policy import TrustPolicy

TABLE = "records"
BLOCKS_OF_A_TILE = 256
WRITES_AT_ONCE = 64
POLL_S = 0.1
START_WITHIN_S = 30.0
FOUND_WITHIN_S = 60.0
WHOLE_WITHIN_S = 90.0
WRITES_MAX = 40

What = Literal["revision", "block", "current", "bucket", "index", "tile", "checkpoint", "file"]
COLUMNS = ("who", "noticed", "how")

drill_app = App(name="drill", help="Forge or damage a sample ledger, and see what detects it.")
drill_app.command(rewrite, name="rewrite")


@drill_app.command(name="tamper")
def tamper(
    demo: Path,
    /,
    *,
    what: What = "revision",
    node: str | None = None,
    byte: Annotated[int | None, Parameter(name="--byte")] = None,
    output: Output = OUTPUT,
) -> int:
    """Alter a byte on one node's disk, and show who detects it and how.

    Works only on a demo cluster (make run, steled demo) of three or more nodes. The byte belongs to a ledger
    created for the drill and deleted afterwards. At the end, the node discards its data and is restored from
    the others. Ends with exit code 1 when nothing detected the change.

    Parameters
    ----------
    demo
        The demo's data directory; make run uses var/demo.
    what
        Which byte: of a document's content (revision), of a block's header (block), of the row with the
        current version (current), of the state map (bucket), of a provable index (index), of the journal's
        Merkle tree (tile), of a signed checkpoint (checkpoint), or of the database file with the document,
        bypassing the database (file).
    node
        The node to damage; by default a follower.
    byte
        Its offset in the row or file; by default one with a visible effect.
    """
    return asyncio.run(_tamper(demo, what, node, byte, output))


async def _tamper(path: Path, what: What, node: str | None, byte: int | None, output: Output) -> int:
    desk = await DemoClient.open(path)
    try:
        demo = await desk.describe()
        policy = str(read_policy(Path(demo.policy)))
        async with Client([each.http for each in demo.nodes], trust=TrustPolicy.parse(policy)) as client:
            drill = _Drill(desk, demo, client, policy, await _victim(demo, client, node))
            altered, looks = await drill.run(what, byte)
    finally:
        desk.close()
    _print(drill.victim.id, altered, looks, output)
    return Exit.OK if any(look.noticed for look in looks) else Exit.ERROR


async def _victim(demo: Demo, client: Client, node: str | None) -> DemoNode:
    leader = (await client.cluster()).leader
    known = {each.id: each for each in demo.nodes}
    chosen = node or next((each for each in sorted(known) if each != leader), "")
    if chosen not in known:
        raise UsageError(f"the demo has no node {chosen!r}; it has {', '.join(sorted(known))}")
    return known[chosen]


def _print(node: str, altered: Altered, looks: list[TamperCheck], output: Output) -> None:
    members = {
        "node": node,
        "altered": altered.where,
        "row": altered.row,
        "byte": altered.byte,
        "of": altered.size_bytes,
        "before": altered.before,
        "after": altered.after,
    }
    printer = output.printer()
    found = [look._asdict() for look in looks]
    if output.format == "json":
        printer.item(members | {"looks": found})
        return
    if output.format == "table":
        printer.item(members)
    printer.items(found, COLUMNS)


class _Drill:
    """A tampering exercise: corrupts a temporary ledger on one demo node, and checks who detects it."""

    def __init__(self, desk: DemoClient, demo: Demo, client: Client, policy: str, victim: DemoNode) -> None:
        self._desk = desk
        self._client = client
        self._policy = policy
        self.victim = victim
        self._peers = [each for each in demo.nodes if each.id != victim.id]
        self._name = f"drill-{secrets.token_hex(4)}"
        self._key = f"record-{secrets.token_hex(4)}"
        self._ledger = client.ledger(self._name)
        self._written: dict[str, Any] = {"payee": "Ada", "amount": 100}

    async def run(self, what: What, byte: int | None) -> tuple[Altered, list[TamperCheck]]:
        """Alter a byte on one node, and return the alteration and who detected it.

        Raises InputError and SteleError. The demo restores the node in any case.
        """
        await self._prepare(what)
        try:
            altered = await self._desk.alter(
                self.victim.id, kind=what, ledger=self._name, table=TABLE, key=self._key, byte=byte
            )
            complain(f"{self.victim.id}: {altered.where}: byte {altered.byte} is altered")
            looks = await self._watch(what)
            complain(f"{self.victim.id} discards its data, and is restored from the others")
            await self._desk.heal()
            await self._until_whole()
        finally:
            await self._client.delete_ledger(self._name)
        return altered, looks

    async def _prepare(self, what: What) -> None:
        """Create a ledger with a document. Wait until it is sealed, cosigned, and on the victim's disk."""
        await self._client.create_ledger(self._name, deletion_protection=False)
        await self._ledger.create_table(TABLE, ["payee STRING", "amount INT"] if what == "index" else ())
        if what == "index":
            await self._ledger.create_index(TABLE, "by_payee", ["payee"], provable=True, sum="amount")
        others = BLOCKS_OF_A_TILE if what == "tile" else 2
        for first in range(0, others, WRITES_AT_ONCE):
            numbers = range(first, min(first + WRITES_AT_ONCE, others))
            await asyncio.gather(*(self._ledger.put(TABLE, f"other-{n}", {"amount": n}) for n in numbers))
        await self._ledger.put(TABLE, self._key, self._written)
        await self._ledger.get(TABLE, self._key)
        await self._until(self._victim_proves, WHOLE_WITHIN_S, f"{self.victim.id} has the document")

    async def _victim_proves(self) -> bool:
        """Whether the drill's target node returns the test document with a valid proof."""
        async with node_bound(self.victim, self._policy) as client:
            try:
                found = await client.ledger(self._name).get(TABLE, self._key, consistency="snapshot")
            except SteleError:
                return False
        return found.data == self._written

    async def _watch(self, what: What) -> list[TamperCheck]:
        """Collect who detects the damage: first a client, an auditor and peers, then the node itself.

        The node's own integrity check (scrub) stays off until the others have looked.
        """
        await self._until(self._serves_or_ended, START_WITHIN_S, f"{self.victim.id} starts")
        looks = await self._others_look()
        if what == "current":
            looks += await self._write_on()
        peers = await self._peers_look()
        looked = await self._desk.look()
        if not looked.ends:
            await self._desk.scrub()
            await self._until(self._ended, FOUND_WITHIN_S, "")
            looked = await self._desk.look()
        return [*looks, peers, _node_look(self.victim.id, looked)]

    async def _others_look(self) -> list[TamperCheck]:
        if await self._ended():
            why = f"gets no answer: {self.victim.id} does not start with such data"
            return [TamperCheck("client", False, why), TamperCheck("auditor", False, why)]
        node, policy, name = self.victim, self._policy, self._name
        return [
            await client_looks(node, policy, name, TABLE, self._key, self._written),
            await auditor_looks(node, policy, name),
        ]

    async def _serves_or_ended(self) -> bool:
        return await self._ended() or await serves(self.victim)

    async def _ended(self) -> bool:
        return bool((await self._desk.look()).ends)

    async def _write_on(self) -> list[TamperCheck]:
        """Update the test document, and repeat the tamper checks.

        The write depends on the corrupted database row, so the damaged node's journal diverges.
        """
        self._written = {**self._written, "amount": 900}
        await self._ledger.put(TABLE, self._key, self._written)
        looks = await self._others_look()
        for n in range(WRITES_MAX):  # Each write leads to a new seal, which may reveal the difference.
            if await self._ended() and await self._alarms():
                break
            await self._ledger.put(TABLE, "other-0", {"n": n})
            await asyncio.sleep(POLL_S)
        return [look._replace(who=f"{look.who}, after one more write") for look in looks]

    async def _alarms(self) -> list[str]:
        return [each for each in await alarms_of(self._peers) if self._name in each]

    async def _peers_look(self) -> TamperCheck:
        alarms = await self._alarms()
        if alarms:
            return TamperCheck("peers", True, "; ".join(alarms))
        return TamperCheck("peers", False, "agree among themselves; the altered data has not reached them")

    async def _until_whole(self) -> None:
        """Wait until the node that was corrupted is a voter again and serves valid proofs."""
        await self._until(self._is_voter, WHOLE_WITHIN_S, f"{self.victim.id} is a voter again")
        await self._until(self._victim_proves, WHOLE_WITHIN_S, f"{self.victim.id} serves valid proofs")

    async def _is_voter(self) -> bool:
        try:
            member = (await self._client.cluster(consistency="strong")).member(self.victim.id)
        except Unavailable:
            return False
        return member is not None and member.voter and bool(member.caught_up)

    async def _until(self, condition: Callable[[], Awaitable[bool]], within_s: float, what: str) -> None:
        """Wait for a condition. On timeout, raises Unavailable, or returns if `what` is empty."""
        loop = asyncio.get_running_loop()
        until_s = loop.time() + within_s
        while not await condition():
            if loop.time() > until_s:
                if what:
                    raise Unavailable(f"timed out after {within_s:.0f} s; waited until {what}")
                return
            await asyncio.sleep(POLL_S)


def _node_look(node: str, looked: NodeOutcome) -> TamperCheck:
    if not looked.ends:
        return TamperCheck(node, False, "has scrubbed its data, and found nothing")
    found = [text for text in looked.said if text.startswith("the scrub found")]
    said = (found or looked.said[-1:] or ["without a word"])[0]
    return TamperCheck(node, True, f"stops (exit code {looked.ends[0]}): {said}")
