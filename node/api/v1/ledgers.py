"""Ledgers: create, configure, list, describe, delete; usage and time corrections."""

from __future__ import annotations

from typing import Annotated

from aiohttp import web
from msgspec import UNSET, Meta
from msgspec.structs import replace

from node.access.deletions import Deletions
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import LedgerQuery, ReadQuery
from node.api.edge.route import Call, Routes
from node.api.edge.sender import stamp
from node.api.v1 import schemas
from node.ledger.reads import Reads
from node.problems import Problem
from node.service.views import Views
from node.service.writer import Writer
from node.trust.signing import Signing
from node.upkeep.attachment_cleanup import AttachmentCleanup
from node.upkeep.clocks import Clocks
from node.upkeep.expiry_pause import ExpiryPause
from stele.format.block import parse_header
from stele.format.errors import InvalidTime
from stele.format.names import OWN_LEDGERS
from stele.format.times import datetime_of, format_time, parse_time
from stele.wire import ledgers as wire
from storage.commands import CorrectTime, CreateLedger, DropLedger, MoveLedger, SetLedger
from storage.errors import LedgerUnknown
from storage.limits import TIME_AHEAD_US
from storage.outcomes import LedgerChanged
from storage.store import LedgerInfo, Store

ROUTES = Routes("ledgers", "/v1/ledgers")


class MoveBody(schemas.Strict, kw_only=True, frozen=True):
    """A step in moving a ledger to another cluster.

    `state` is the state to enter. `target` names the other cluster, whose copy has `size` blocks.
    """

    state: wire.MoveStep
    target: Annotated[str, Meta(min_length=1, max_length=512)]
    size: Annotated[int, Meta(ge=0, lt=1 << 53)] = 0


@ROUTES(
    "PUT",
    "/{ledger}",
    {200: "The ledger existed already.", 201: "The ledger is created."},
    permission="define",
    body=schemas.LedgerSettings,
    body_required=False,
    problems=("ledger-limit",),
)
async def put_ledger(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, reads: Reads, signing: Signing
) -> WholeAnswer[wire.LedgerInfo]:
    """Create a ledger, or change its settings."""
    (name,) = call.names
    settings, _ = await bodies.parse(call, schemas.LedgerSettings)
    protected = None if settings.deletion_protection is UNSET else settings.deletion_protection
    quota = None if settings.quota_size_bytes is UNSET else settings.quota_size_bytes
    created = False
    if not query.wanted_ledger:
        tx, at = stamp(call, writer)
        # Deletion protection is on by default.
        command = CreateLedger(
            name, writer.stamps.ledger_id(), tx, at, call.principal.name, protected is not False
        )
        outcome = await writer.act(command, call.principal.name)
        created = isinstance(outcome, LedgerChanged) and outcome.created
    if (not created and protected is not None) or quota is not None:
        await writer.act(SetLedger(name, protected, query.wanted_ledger, quota), call.principal.name)
    elif not created:
        await reads.strong()
    if query.wanted_ledger:
        writer.store.check_identity(name, query.wanted_ledger)
    return answer_struct(_shown(call, writer.store, signing), status=201 if created else 200)


@ROUTES("GET", "", "All ledgers, by name.", permission="connect")
async def list_ledgers(
    call: Call, query: ReadQuery, store: Store, reads: Reads, signing: Signing
) -> WholeAnswer[wire.LedgerList]:
    """List the ledgers on which the sender has a role."""
    if query.consistency == "strong":
        await reads.strong()
    found = [
        _described(info, store, signing)
        for info in store.ledgers()
        if info.name not in OWN_LEDGERS and call.principal.may("verify", info.name)
    ]
    return answer_struct(wire.LedgerList(ledgers=found))


@ROUTES("GET", "/{ledger}", "The ledger.", permission="verify")
async def get_ledger(
    call: Call,
    query: ReadQuery,
    views: Views,
    signing: Signing,
    sweeping: AttachmentCleanup,
    pause: ExpiryPause,
) -> WholeAnswer[wire.LedgerInfo]:
    """Get a ledger and its settings."""
    await views.fresh(call.reading(query))
    info = _shown(call, views.store, signing)
    has_moved = info.move is not None and info.move.state == "moved"
    erasing = has_moved and sweeping.is_erasing(info.name)
    return answer_struct(
        replace(info, erasing=erasing, expiry_paused=pause.is_paused(bytes.fromhex(info.id)))
    )


@ROUTES("GET", "/{ledger}/usage", "The usage.", permission="verify")
async def get_usage(call: Call, query: ReadQuery, views: Views) -> WholeAnswer[wire.Usage]:
    """Get the size of a ledger and its tables.

    Lists only tables on which the sender has a role. Without a role on the whole ledger,
    `content_size_bytes` is the sum of these, and `blocks_size_bytes` is 0, so that neither shows writes to
    other tables.
    """
    (name,) = call.names
    await views.fresh(call.reading(query))
    found = views.store.usage(name)
    call.shows(views.store.id_of(name), found.seq)
    tables = [
        wire.TableUsage(each.name, each.id, each.use.documents, each.use.revisions, each.use.size_bytes)
        for each in found.tables
        if call.principal.may("verify", name, each.name)
    ]
    sees_all = call.principal.has_role_on_all_of(name)
    return answer_struct(
        wire.Usage(
            content_size_bytes=(
                found.content_size_bytes if sees_all else sum(each.content_size_bytes for each in tables)
            ),
            blocks_size_bytes=found.blocks_size_bytes if sees_all else 0,
            quota_size_bytes=found.quota_size_bytes,
            tables=tables,
            read_seq=found.seq,
        )
    )


@ROUTES(
    "POST",
    "/{ledger}/time-corrections",
    {201: "The time is corrected."},
    permission="operate",
    body=schemas.TimeCorrectionBody,
    problems=("time-not-ahead", "time-corrections-limit"),
    of_system_ledger=True,
)
async def correct_time(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, clocks: Clocks
) -> WholeAnswer[wire.TimeCorrection]:
    """Correct the time of a ledger after a wrong clock has put it ahead.

    Appends a block that records the correction. Earlier blocks with a later time count as committed at the
    time of this block.
    """
    (name,) = call.names
    wanted, _ = await bodies.parse(call, schemas.TimeCorrectionBody)
    await _check_now(clocks, wanted.now)
    tx, _ = stamp(call, writer)
    outcome = await writer.commit(
        CorrectTime(name, tx, call.principal.name, wanted.reason, query.wanted_ledger)
    )
    journal = writer.store.journal(name)
    before = journal.seq_at(outcome.at - 1)
    return answer_struct(
        wire.TimeCorrection(
            ledger=name,
            seq=outcome.seq,
            at=datetime_of(outcome.at),
            tx=outcome.tx.hex(),
            previous_at=datetime_of(parse_header(journal.header(outcome.seq - 1)).at_us),
            first_seq=0 if before is None else before + 1,
        ),
        status=201,
    )


@ROUTES(
    "PUT", "/{ledger}/move", "The ledger.", permission="define", body=MoveBody, problems=("move-refused",)
)
async def put_move(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, signing: Signing
) -> WholeAnswer[wire.LedgerInfo]:
    """Take a step of a move to another cluster, as `stele ledger move` does.

    `paused` stops the writes, and `live` resumes them. `committed` hands a paused ledger over permanently.
    For that, the ledger must have `size` blocks and be sealed, so that all its writes can be proved.

    Writes get 503 `overloaded` until the last step, `moved`, and then 409 `ledger-read-only`. In a moved
    ledger, you can still release holds, and repeat erasures that were made in another copy.
    """
    step, _ = await bodies.parse(call, MoveBody)
    stamp(call, writer)  # As for a deletion.
    command = MoveLedger(call.names[0], step.state, step.target, step.size, query.wanted_ledger)
    await writer.act(command, call.principal.name)
    return answer_struct(_shown(call, writer.store, signing))


@ROUTES(
    "DELETE",
    "/{ledger}",
    {204: "The ledger is deleted."},
    permission="define",
    problems=("deletion-protected", "approval-required", "held", "retained", "member-not-caught-up"),
)
async def delete_ledger(call: Call, query: LedgerQuery, writer: Writer, deletions: Deletions) -> web.Response:
    """Delete a ledger. Its deletion protection must be off."""
    # The command has no transaction id. It is only for a 503 outcome-unknown: looking it up waits until the
    # outcome is final, and then the ledger exists or not.
    stamp(call, writer)
    command = DropLedger(call.names[0], query.wanted_ledger)
    writer.accepted(command, await deletions.submit(command, writer.acts, call.principal.name))
    return web.Response(status=204)


async def _check_now(clocks: Clocks, text: str) -> None:
    """Raise Problem unless the operator's time, `text`, agrees with the leader's clock.

    Correcting a ledger's time from a wrong clock would be worse than leaving it uncorrected.
    """
    try:
        now_us = parse_time(text)
    except InvalidTime as error:
        raise Problem("invalid-field", f"now: {error}", field="now") from error
    if not await clocks.agree(now_us, TIME_AHEAD_US // 2):
        own_us = clocks.now_us()
        raise Problem(
            "invalid-field",
            f"now: your clock says {text}, the leader's {format_time(own_us)}; correct the wrong clock first",
            field="now",
            server_time=format_time(own_us),
        )


def _shown(call: Call, store: Store, signing: Signing) -> wire.LedgerInfo:
    (name,) = call.names
    info = store.ledger(name)
    if info is None:
        raise LedgerUnknown(name)
    call.shows(info.id, info.size - 1)
    return _described(info, store, signing)


def _described(info: LedgerInfo, store: Store, signing: Signing) -> wire.LedgerInfo:
    corrections = [wire.CorrectedTime(seq=seq, at=datetime_of(at)) for seq, at in info.corrections]
    return wire.LedgerInfo(
        name=info.name,
        id=info.id.hex(),
        size=info.size,
        created_at=datetime_of(info.created_at),
        deletion_protection=info.deletion_protection,
        quota_size_bytes=info.quota_size_bytes,
        verifier_key=signing.checkpoints.verifier_key(info.name),
        copy_id=info.copy_id,
        importing=info.importing,
        time_corrections=corrections or None,
        move=info.move,
        departure=store.journal(info.name).departure,
    )
