"""Retention rules and holds of a table."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import AnyTableId, LedgerQuery, ReadQuery, TableQuery, table_of
from node.api.edge.route import Call, Routes
from node.api.edge.sender import origin_of
from node.api.v1 import schemas
from node.problems import Problem
from node.service.stored_names import check_unambiguous, stored_name
from node.service.views import Views
from node.service.writer import Writer
from stele.format.errors import InvalidName
from stele.format.hold import Hold, release_text
from stele.format.names import check_document_key
from stele.rules.changes import HOLD_REASON_LENGTH_MAX, RELEASE_KEYS_MAX, RETENTION_DAYS_MAX
from stele.verify.errors import VerificationError
from stele.verify.note import VerifierKey, parse_signature_line, split_note
from stele.wire import retention as wire
from storage.commands import ConcealHold, PlaceHold, PlaceHoldById, SetRetention, SignedRelease
from storage.erasure.retention import TableRules

ROUTES = Routes("retention", "/v1/ledgers/{ledger}/tables/{table}")


_Days = Annotated[int, Meta(ge=0, le=RETENTION_DAYS_MAX)]
_Reason = Annotated[str, Meta(min_length=1, max_length=HOLD_REASON_LENGTH_MAX)]


class HoldQuery(LedgerQuery, kw_only=True, frozen=True):
    table_id: AnyTableId | UnsetType = UNSET


class RulesQuery(ReadQuery, kw_only=True, frozen=True):
    table_id: AnyTableId | UnsetType = UNSET


class RetentionBody(schemas.Strict, kw_only=True, frozen=True):
    """Retention in days.

    `keep_days`: how long the content of a revision cannot be erased. `erase_after_days`: documents that were
    not changed for this long lose their contents. Omit `erase_after_days` to keep its current value, or send
    null to turn automatic erasure off.
    """

    keep_days: _Days
    erase_after_days: _Days | UnsetType | None = UNSET


class HoldBody(schemas.Strict, kw_only=True, frozen=True):
    """A hold on one document (`key`), on keys with a prefix, or on the whole table.

    With `release_keys` (C2SP verifier keys), `release_quorum` of them must sign the release.
    """

    reason: _Reason
    key: schemas.Key | None = None
    prefix: schemas.Key | None = None
    release_keys: Annotated[tuple[str, ...], Meta(max_length=RELEASE_KEYS_MAX)] = ()
    release_quorum: Annotated[int, Meta(ge=0, le=RELEASE_KEYS_MAX)] = 0


class ReleaseBody(schemas.Strict, kw_only=True, frozen=True):
    """A request to release a hold. `notes` are signed notes over the hold's `release_text`."""

    notes: Annotated[tuple[str, ...], Meta(max_length=RELEASE_KEYS_MAX)] = ()


@ROUTES("GET", "/retention", "The rules.", permission="audit")
async def get_retention(call: Call, query: RulesQuery, views: Views) -> WholeAnswer[wire.TableRules]:
    """Get the retention rule and the holds of a table."""
    ledger, table = call.names
    await views.view(call.reading(query))
    return answer_struct(_rules(call, views.store.table_rules(ledger, table_of(table, query.table_id))))


@ROUTES(
    "PUT",
    "/retention",
    "The rules.",
    permission="define",
    body=RetentionBody,
    problems=("erasure-not-allowed", "rule-refused", "approval-required"),
)
async def put_retention(
    call: Call, query: TableQuery, bodies: Bodies, writer: Writer
) -> WholeAnswer[wire.TableRules]:
    """Set the retention rule of a table.

    `keep_days` can be increased, never reduced. With 0, contents can be erased at any time.
    """
    ledger, table = call.names
    wanted, _ = await bodies.parse(call, RetentionBody)
    stored_name(writer.store.view(ledger), call.principal, table_of(table, query.table_id))
    origin = origin_of(call, query, writer)
    after, keeps_expiry = wanted.erase_after_days, False
    if isinstance(after, UnsetType):
        after, keeps_expiry = None, True
    await writer.submit(
        SetRetention(ledger, table, wanted.keep_days, after, *origin, keeps_expiry=keeps_expiry)
    )
    return answer_struct(_rules(call, writer.store.table_rules(*call.names)))


@ROUTES(
    "POST",
    "/holds",
    {201: "The hold is placed."},
    permission="define",
    body=HoldBody,
    problems=("rule-refused",),
)
async def post_hold(call: Call, query: HoldQuery, bodies: Bodies, writer: Writer) -> WholeAnswer[wire.Hold]:
    """Place a hold: keep contents until it is released, regardless of the retention.

    A table can have 100 holds. Beyond that, it accepts 50 more holds that cover the whole table, up to 5 from
    each principal.

    The hold is concealed: receipts do not show its reason or the documents that it covers.
    """
    ledger, table = call.names
    wanted, _ = await bodies.parse(call, HoldBody)
    _check_key("key", wanted.key)
    if wanted.prefix not in (".", ".."):  # No keys, but other keys begin with them.
        _check_key("prefix", wanted.prefix)
    try:
        for each in wanted.release_keys:
            VerifierKey.parse(each)
    except VerificationError as error:
        raise Problem("invalid-field", f"release_keys: {error}", field="release_keys") from error
    check_unambiguous(writer.store.view(ledger), call.principal, table_of(table, query.table_id))
    origin = origin_of(call, query, writer)
    table_id = "" if query.table_id is UNSET else query.table_id
    place = PlaceHoldById if table_id else PlaceHold
    terms = wanted.key, wanted.prefix, wanted.reason, wanted.release_keys, wanted.release_quorum
    command = place(ledger, table, *terms, *origin, table_id, terms_salt=writer.stamps.salt())
    outcome = await writer.commit(command)
    rules = writer.store.table_rules(*call.names)
    (placed,) = [each for each in rules.holds if each.id == outcome.seq]
    return answer_struct(_described(rules, placed), status=201)


@ROUTES(
    "POST",
    "/holds/{hold}/conceal",
    "The rules, with a concealed hold in place of this one.",
    permission="define",
    problems=("hold-unknown", "rule-refused"),
)
async def conceal_hold(call: Call, query: LedgerQuery, writer: Writer) -> WholeAnswer[wire.TableRules]:
    """Hide a hold's details from receipts. The hold keeps its terms, and gets a new id."""
    ledger, table, hold = call.names
    origin = origin_of(call, query, writer)
    await writer.submit(ConcealHold(ledger, table, int(hold), *origin, terms_salt=writer.stamps.salt()))
    return answer_struct(_rules(call, writer.store.table_rules(ledger, table)))


@ROUTES(
    "POST",
    "/holds/{hold}/release",
    "The rules without the hold.",
    permission="define",
    body=ReleaseBody,
    body_required=False,
    problems=("hold-unknown", "rule-refused"),
)
async def release_hold(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer
) -> WholeAnswer[wire.TableRules]:
    """Release a hold, with the signatures that it requires."""
    ledger, table, hold = call.names
    signed, _ = await bodies.parse(call, ReleaseBody)
    await writer.reads.strong()  # A new leader may not have applied the hold yet.
    rules = writer.store.table_rules(ledger, table)
    found = next((each for each in rules.holds if each.id == int(hold)), None)
    signatures = () if found is None else _signatures(rules, found, signed.notes)
    origin = origin_of(call, query, writer)
    await writer.submit(SignedRelease(ledger, table, int(hold), signatures, *origin))
    return answer_struct(_rules(call, writer.store.table_rules(ledger, table)))


def _check_key(field: str, value: str | None) -> None:
    """Raise Problem if a hold's key or prefix is not a valid document key: it would protect nothing."""
    try:
        if value is not None:
            check_document_key(value)
    except InvalidName as error:
        raise Problem("invalid-field", str(error), field=field) from error


def _signatures(rules: TableRules, hold: Hold, notes: tuple[str, ...]) -> tuple[tuple[bytes, bytes], ...]:
    """Extract (public key, signature) pairs from the signed notes that release a hold. Raises Problem.

    The state machine verifies the signatures later, when it applies the release.
    """
    found: list[tuple[bytes, bytes]] = []
    known = {(key.name, key.key_id): key for key in map(VerifierKey.parse, hold.release_keys)}
    for number, note in enumerate(notes):
        try:
            text, lines = split_note(note)
            signatures = [parse_signature_line(line) for line in lines]
        except VerificationError as error:
            raise Problem("invalid-field", f"notes[{number}]: {error}", field="notes") from error
        if text != _release_text(rules, hold):
            detail = f"notes[{number}] is not about this release, or is for another copy of the ledger"
            raise Problem("invalid-field", detail, field="notes")
        for name, key_id, signature in signatures:
            if (name, key_id) in known:
                found.append((known[name, key_id].public_key, signature))
    return tuple(found)


def _rules(call: Call, rules: TableRules) -> wire.TableRules:
    call.shows(rules.ledger_id, rules.read_seq)
    retention = rules.retention
    return wire.TableRules(
        table_id=rules.table_id,
        keep_days=None if retention is None else retention.keep_days,
        erase_after_days=None if retention is None else retention.erase_after_days,
        holds=[_described(rules, each) for each in rules.holds],
        read_seq=rules.read_seq,
    )


def _described(rules: TableRules, hold: Hold) -> wire.Hold:
    return wire.Hold(
        id=hold.id,
        table_id=hold.table_id or rules.table_id,
        by=hold.by,
        reason=hold.reason,
        key=hold.key,
        prefix=hold.prefix,
        release_keys=list(hold.release_keys),
        release_quorum=hold.release_quorum,
        release_text=_release_text(rules, hold),
        salt=rules.salts.get(hold),
    )


def _release_text(rules: TableRules, hold: Hold) -> str:
    return release_text(rules.ledger_id.hex(), hold.table_id or rules.table_id, hold.id, rules.copy_id)
