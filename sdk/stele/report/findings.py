"""Contents of a report: the verification of a journal, and events in a period."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from typing import Literal

import msgspec

from stele.format.erasure import NODE_PRINCIPAL
from stele.format.signed_write import Signed
from stele.journal.spilled_rows import SpilledRows
from stele.journal.spilled_store import spilled_store
from stele.qldb.block_origin import imported_block_hash
from stele.report.changes import Changes, describe_erasure, listed
from stele.report.in_force import InForce, Place, Rule
from stele.report.timestamps import Coverage, Timestamps
from stele.report.writes import TableChanges, Writes
from stele.rules.system import ATTACHMENTS_TABLE, is_counters_name, is_roots_name
from stele.verify import shape
from stele.verify.contents import rereading
from stele.verify.corrections import Corrections
from stele.verify.errors import Malformed, NewerFormat, VerificationError
from stele.verify.export import ExportVerifier
from stele.verify.history import CATALOGUE
from stele.verify.limits import CLOCKS_DIFFER_MAX
from stele.verify.note import VerifierKey
from stele.verify.origin import Origin
from stele.verify.store import Map
from stele.verify.withheld import LateErasure, WithheldPlaces

LISTED_MAX = 10_000
"""Events of one kind that a report lists. It states how many more there are."""

SUSPECT_DOCUMENTS_MAX = 5
"""The most documents that a report names when it describes an invalid block."""


class Period(msgspec.Struct, frozen=True):
    """The time range that a report covers. Times have the format of block headers; `end` is exclusive."""

    begin: str
    end: str

    def holds(self, at: str) -> bool:
        return self.begin <= at < self.end


class Event(msgspec.Struct, frozen=True, omit_defaults=True):
    """An operation in a block, its principal, and the authors or approvers who have signed it."""

    seq: int
    at: str
    by: str
    what: str
    reason: str = ""
    signed_by: str = ""


class Listing(msgspec.Struct):
    """A list in a report, such as of erasures: the first LISTED_MAX events, and the total count."""

    events: list[Event] = []
    count: int = 0

    def add(self, event: Event) -> None:
        self.count += 1
        if len(self.events) < LISTED_MAX:
            self.events.append(event)


class ErasureListing(Listing):
    """A list of erasures. Expiries have LISTED_MAX places of their own, so they hide no requested erasure.

    `expired` counts the expiries, and `last_seq` is the newest erasure. Both include unlisted events.
    """

    expired: int = 0
    last_seq: int | None = None

    def add(self, event: Event) -> None:
        is_expiry = event.by == NODE_PRINCIPAL
        self.count += 1
        self.expired += is_expiry
        self.last_seq = max(event.seq, self.last_seq or 0)
        if (self.expired if is_expiry else self.count - self.expired) <= LISTED_MAX:
            self.events.append(event)

    @property
    def unlisted_expiries(self) -> int:
        return max(0, self.expired - LISTED_MAX)


class Writer(msgspec.Struct, frozen=True):
    """A principal, with its transactions and revisions in the period."""

    name: str
    transactions: int
    revisions: int


class Signer(msgspec.Struct, frozen=True):
    """A signer's key, and how many reported writes, erasures, rule changes and hold releases it signed."""

    key: str
    signed: int


class ErasedParts(msgspec.Struct):
    """Erasures of the chunks and manifests of attachments, which are too many to list."""

    count: int = 0
    last_seq: int | None = None


class JournalReport(msgspec.Struct, kw_only=True):
    """The result for one journal: its verification, and the events in the reporting period.

    `fault` is the first error, and `suspect` describes the block where it shows. The report then covers only
    the first `checked` of `size` blocks. Those blocks are consistent, but are not proved to be unaltered.
    """

    ledger: str
    ledger_id: str = ""
    verdict: Literal["verified", "NOT VERIFIED"] = "NOT VERIFIED"
    fault: str = ""
    suspect: str = ""
    checked: int = 0
    size: int = 0
    begun_at: str = ""
    ended_at: str = ""
    """The time of the last block. `begun_at` is the time of the first block."""
    root: str = ""
    state_root: str = ""
    log_key: str = ""
    signed_by: list[str] = []
    withheld: int = 0
    """Revisions with neither content nor a proved erasure."""
    unreadable: int = 0
    """How many of the withheld revisions are in tables that the principal may not read."""
    index_roots_recomputed: int = 0
    index_roots_not_recomputed: int = 0
    """How many index root hashes in the whole journal could not be checked against the documents."""
    corrections: Corrections = ()
    """The (number, time) of each block in the whole journal that corrects the ledger's clock."""
    early_erasures: tuple[int, ...] = ()
    """The blocks, anywhere in the journal, that erased content before its retention ended.

    Such an erasure shows up when the ledger's clock ran ahead and was later set back.
    """
    unkept_contexts: int = 0
    """How many transaction contexts (application metadata) were erased despite a hold or retention.

    Version 0.2.0 allowed this. The count covers the whole journal, not only the reporting period.
    """
    ahead: int = 0
    """Blocks that are dated after the report, by a wrong clock. A period that ends now includes them."""
    first_seq: int | None = None
    last_seq: int | None = None
    """The last block of the reporting period. `first_seq` is the first block."""
    transactions: int = 0
    imported: int = 0
    """How many of the transactions were imported from Amazon QLDB."""
    writers: list[Writer] = []
    signers: list[Signer] = []
    tables: list[TableChanges] = []
    system_tables: list[TableChanges] = []
    """Write counts of the tables for transaction metadata and files. `tables` and `writers` omit these."""
    in_force: list[Rule] = []
    """The rules and holds that were in force at any time of the period."""
    in_force_unlisted: int = 0
    dropped_tables: list[str] = []
    """The ids of all tables that are in the dropped state as of the journal's last block."""
    write_once_tables: dict[str, int] = {}
    """Maps the id of each write-once table in the whole journal to the block that made it write-once."""
    timestamps: Timestamps | None = None
    """What outside timestamps prove. Set only for the ledger that the report is about."""
    erasures: ErasureListing = msgspec.field(default_factory=ErasureListing)
    erased_parts: ErasedParts = msgspec.field(default_factory=ErasedParts)
    """A summary of the erasures of attachment chunks and manifests in the reporting period.

    The documents that owned the attachments are listed individually in `erasures`.
    """
    later_erasures: ErasureListing = msgspec.field(default_factory=ErasureListing)
    """Erasures after the period, of contents that were written in it."""
    erased_documents: dict[str, int] = {}
    """Maps each user table's id to the number of distinct documents in `erasures` and `later_erasures`."""
    time_corrections: Listing = msgspec.field(default_factory=Listing)
    """All corrections of the ledger's clock. Not filtered by date, since the leader can choose any date."""
    changes: Listing = msgspec.field(default_factory=Listing)
    """Changes of tables: their indexes, retention, holds and approval rules.

    In the cluster's own ledgers: changes of keys, tokens and grants.
    """
    recoveries: Listing = msgspec.field(default_factory=Listing)
    """The cluster's disaster recoveries, which can lose acknowledged writes. Set only for `$system`.

    Includes recoveries outside the reporting period: restoring an old backup can lose that period's blocks.
    """
    key_names: list[str] = []
    """Only of `$system`: the names of the keys that the log and its replicas have ever had."""


class Report(msgspec.Struct, kw_only=True):
    """A whole report.

    `repeat` has commands with which a third party can reproduce the result. `page_sha256` is the hash of the
    HTML file, so that the signature covers it; reports of earlier versions lack it.
    """

    report: Literal[1] = 1
    cluster: str
    made_at: str
    made_by: str
    period: Period
    trust: Literal["policy", "verifier key", "first use"]
    """The source of the log's key."""

    journal: JournalReport
    importing: bool = False
    """Whether the server reports an unfinished import, during which table rules do not protect the data."""
    copy_id: str = ""
    """The id of this copy of the ledger, if the server says that the ledger was imported or recovered.

    After an import, the report's `keys` and `access` lack the events in the ledger's previous cluster.
    """
    uncleared: list[str] = []
    """The nodes that have not confirmed that the contents of all listed erasures have left their files."""
    keys: JournalReport | None = None
    access: JournalReport | None = None
    alarms: list[str] = []
    repeat: list[str] = []
    page_sha256: str = ""

    @property
    def recoveries(self) -> Listing:
        """Recoveries of the cluster since the ledger's first block."""
        return Listing() if self.keys is None else self.keys.recoveries

    @property
    def has_predecessor(self) -> bool:
        """Whether this ledger reuses a deleted ledger's name.

        In that case, the name of the checkpoint signing key includes a ledger id.
        """
        return Origin.parse(self.journal.log_key.partition("+")[0]).ledger_id is not None

    @property
    def unknown_replicas(self) -> list[str]:
        """The cosigners that are named as this cluster's replicas, but have no key in the `$system` ledger.

        If there are any, the server is showing an outdated `$system`, which may hide a recovery.
        """
        if self.keys is None or not self.keys.key_names:
            return []
        cosigners = set(self.journal.signed_by) - {self.journal.log_key.partition("+")[0]}
        own = [each for each in cosigners if each.rpartition("/")[0] == self.cluster]
        return sorted(each for each in own if each not in self.keys.key_names)

    @property
    def unlisted(self) -> int:
        """How many events are counted, but not listed, because they exceed LISTED_MAX."""
        return self.journal.in_force_unlisted + sum(
            listing.count - len(listing.events)
            for each in (self.journal, self.keys, self.access)
            if each is not None
            for listing in (
                each.erasures,
                each.later_erasures,
                each.time_corrections,
                each.changes,
                each.recoveries,
            )
        )

    @property
    def unlisted_expiries(self) -> int:
        """How many of the `unlisted` events are expiries."""
        return self.journal.erasures.unlisted_expiries + self.journal.later_erasures.unlisted_expiries

    @property
    def is_verified(self) -> bool:
        journals = (self.journal, self.keys, self.access)
        return all(each is None or each.verdict == "verified" for each in journals)


_block_decoder = msgspec.json.Decoder(shape.Block)


def examine(
    ledger: str,
    lines: Iterable[bytes],
    log: VerifierKey,
    period: Period,
    coverage: Coverage | None = None,
    *,
    recoveries_since: str = "",
    corrections: Corrections = (),
    made_at: str = "",
    check_withheld: Callable[[WithheldPlaces, int], list[LateErasure]] = lambda _places, _size: [],
    export: Callable[[int, int], Iterable[bytes]] | None = None,
    may_read: Callable[[str], bool] = lambda _table: True,
) -> JournalReport:
    """Verify an export under the log's key, and collect the events of the reporting period.

    `lines` must be in order. `coverage` finds the timestamps of the blocks. Recoveries before
    `recoveries_since` are left out. `corrections` are the clock corrections that an earlier call has found:
    they can move earlier blocks to another period. `made_at` is the time of the report. `check_withheld`
    finds the later erasures that explain contents missing from the export, or raises VerificationError.
    `export` reads a range of blocks: those up to these erasures, and those with documents that are older than
    their provable index. `may_read` says whether the caller may read a table's contents.

    Failed verification is a finding, not an exception. Raises only the errors of reading `lines` and
    timestamps.
    """
    found = JournalReport(ledger=ledger, log_key=str(log))
    line = b""
    reread = None if export is None else rereading(export)
    store = spilled_store()
    verifier = ExportVerifier(log, store=store, reread=reread, new_rows=SpilledRows)
    writers: Counter[str] = Counter()
    written: Counter[str] = Counter()
    signers: Counter[str] = Counter()
    writes, in_force = Writes(), InForce(LISTED_MAX)
    shown_erased = Map(store.scratch, None, int, int)
    erasing_period = Map(store.scratch, None, int, bool)
    changes = Changes(ledger)
    latest = now(CLOCKS_DIFFER_MAX)
    counted = "", ""  # The blocks of a transaction share their id and time.
    try:
        for number, line in enumerate(lines):
            verifier.feed(line)
            if number == 0 or verifier.unknown is not None:
                continue
            found.checked = verifier.blocks_done
            block = _block_decoder.decode(line)
            found.begun_at, found.ended_at = found.begun_at or block.header.at, block.header.at
            if block.header.kind == "correction":
                found.corrections += ((block.header.seq, block.header.at),)
            at = min([block.header.at, *(then for seq, then in corrections if block.header.seq < seq)])
            is_ahead = bool(made_at) and at > latest
            found.ahead += is_ahead
            is_of_period = period.end >= made_at if is_ahead else period.holds(at)
            # A compromised leader could otherwise move blocks into a period whose report is made already.
            is_of_period = is_of_period or period.holds(block.header.at)
            if coverage is not None:
                coverage.append(block.header.seq, at, verifier.root, is_of_period=is_of_period)
            revisions, is_of_roots = 0, _is_of_roots(block, changes)
            for revision in block.revisions:
                if isinstance(revision.erased, int):
                    shown_erased[revision.erased] = shown_erased.get(revision.erased, 0) + 1
                    if is_of_period:
                        erasing_period[revision.erased] = True
                described = changes.describe(revision, block.header.seq, block.info)
                for change in described if is_of_period else ():
                    place = block.header.seq, block.header.at, block.info.by
                    found.changes.add(Event(*place, change.what, change.reason, listed(change.signers)))
                    signers.update(change.signers)
                leaf, is_system = revision.leaf, revision.leaf.table in changes.system_tables
                is_counted = is_of_period and not is_of_roots
                if leaf.table == CATALOGUE:
                    table = changes.table(leaf.key)
                    in_force.append(
                        table,
                        Place(block.header.seq, block.header.at, block.info.by),
                        "within" if is_of_period else "before" if at < period.begin else "after",
                    )
                    is_counted = is_counted and not (table.entry.system and table.entry.is_creation)
                writes.append(leaf, is_counted=is_counted)
                revisions += is_counted and not is_system
            erased = shown_erased.pop(block.header.seq, 0)
            recovery = changes.describe_recovery(block) if ledger == "$system" else None
            if recovery is not None and block.header.at >= recoveries_since:
                place = block.header.seq, block.header.at, block.info.by
                found.recoveries.add(Event(*place, recovery.what, recovery.reason))
            _note_correction(found, block)
            if not is_of_period:
                if block.header.seq in erasing_period:
                    _note_erasure(found, block, changes, erased, is_later=True)
                continue
            found.first_seq = block.header.seq if found.first_seq is None else found.first_seq
            found.last_seq = block.header.seq
            _note_erasure(found, block, changes, erased)
            signers.update(_signers(block))
            if block.header.kind != "tx" or is_of_roots:
                continue
            is_new, counted = (
                counted != (block.header.tx, block.header.at),
                (block.header.tx, block.header.at),
            )
            found.transactions += is_new
            outline = block.info.qldb
            found.imported += isinstance(outline, str) and imported_block_hash(outline) is not None
            writers[block.info.by] += is_new
            written[block.info.by] += revisions
        result = verifier.finish()
    except NewerFormat:
        raise
    except (VerificationError, msgspec.DecodeError) as error:
        found.fault, found.suspect = str(error), "" if verifier.unknown else _shown(line)
    else:
        found.verdict = "verified"
        found.ledger_id = result.ledger
        found.size, found.withheld = result.size, result.withheld
        found.index_roots_recomputed, found.index_roots_not_recomputed = result.index_roots
        places = result.withheld_places
        found.unreadable = sum(1 for each in places.tables if not may_read(each) for _ in places.of(each))
        found.root = "" if result.root is None else result.root.hex()
        found.state_root = "" if result.state_root is None else result.state_root.hex()
        found.signed_by, found.early_erasures = [log.name], result.early_erasures
        found.unkept_contexts = result.unkept_contexts
        if ledger == "$system" and (result.withheld or result.erased):
            found.verdict, found.checked = "NOT VERIFIED", 0
            found.fault = "the server withholds contents of this ledger, which everybody may read"
        else:
            try:
                late = check_withheld(result.withheld_places, result.size)
                for block, contents in verifier.check_late(late, export or (lambda _from_seq, _to_seq: ())):
                    _note_late_erasure(found, block, contents, changes, period)
            except VerificationError as error:
                found.verdict, found.fault = "NOT VERIFIED", str(error)
    if coverage is not None:
        found.timestamps = coverage.finish()
        if coverage.fault and not found.fault:
            found.verdict, found.fault = "NOT VERIFIED", coverage.fault
    found.key_names = sorted(changes.key_names)
    found.writers = [Writer(name, count, written[name]) for name, count in writers.most_common()]
    found.signers = [Signer(key, count) for key, count in signers.most_common()]
    for each in writes.tables():
        (found.system_tables if each.table_id in changes.system_tables else found.tables).append(each)
    found.in_force, found.in_force_unlisted = in_force.rules(), in_force.unlisted
    found.dropped_tables, found.write_once_tables = changes.dropped_tables, changes.write_once_tables
    return found


def _is_of_roots(block: shape.Block, changes: Changes) -> bool:
    """Whether a block is internal bookkeeping: it writes only index root hashes or sequence counters."""
    names = (changes.system_tables.get(each.leaf.table, "") for each in block.revisions)
    return bool(block.revisions) and all(is_roots_name(each) or is_counters_name(each) for each in names)


def _signers(block: shape.Block) -> list[str]:
    """The keys that have signed a block's revisions and its erasure."""
    signed = [block.info.signed, *(each.leaf.signed for each in block.revisions)]
    return [one.key for each in signed if isinstance(each, Signed) for one in each.signatures]


def _shown(line: bytes) -> str:
    """Summarize the export line of a block that failed verification; "" if it cannot be parsed."""
    try:
        block = shape.decode(_block_decoder, line, "block")
    except Malformed:
        return ""
    leaves = [each.leaf for each in block.revisions[:SUSPECT_DOCUMENTS_MAX]]
    documents = [f"version {each.version} of {each.key!r} in {each.table}" for each in leaves]
    if len(block.revisions) > len(leaves):
        documents.append(f"{len(block.revisions) - len(leaves)} more")
    at = block.header.at[:19].replace("T", " ")
    return f"block {block.header.seq}, {at} UTC, by {block.info.by}: {', '.join(documents)}"


def _note_late_erasure(
    found: JournalReport, block: shape.Block, contents: list[int], changes: Changes, period: Period
) -> None:
    """Report a verified erasure that is newer than the export. `contents`: the erased revisions' blocks."""
    # An erasure that is dated in the future may have ended a retention early.
    if block.header.at <= now(CLOCKS_DIFFER_MAX):
        found.withheld -= len(contents)
    first, last = found.first_seq, found.last_seq
    if period.holds(block.header.at):
        _note_erasure(found, block, changes, None)
    elif first is not None and last is not None and any(first <= seq <= last for seq in contents):
        _note_erasure(found, block, changes, None, is_later=True)


def _note_erasure(
    found: JournalReport, block: shape.Block, changes: Changes, shown: int | None, *, is_later: bool = False
) -> None:
    """Add an erasure block to the report. `is_later` means that it follows the reporting period.

    `shown` is how many revisions the export marks as erased by this block. Pass None if the erasure happened
    during the export: revisions exported before the erasure are not marked, so the count would be too low.
    """
    header, info = block.header, block.info
    if isinstance(info.erasure, shape.Erasure):
        erased = info.erasure
        system_table = changes.system_tables.get(erased.table)
        if system_table is None and not changes.erased.swap((erased.table, erased.key), True):
            found.erased_documents[erased.table] = found.erased_documents.get(erased.table, 0) + 1
        what = describe_erasure(erased, changes.named(erased.table), system_table)
        named = sum(last - first + 1 for first, last in erased.versions)
        if shown is not None and shown < named:
            what += f"; but the server shows only {shown} of these {named} as erased by this block"
        elif system_table == ATTACHMENTS_TABLE:
            if not is_later:
                found.erased_parts = ErasedParts(found.erased_parts.count + 1, header.seq)
            return
        listing = found.later_erasures if is_later else found.erasures
        signers = [each.key for each in info.signed.signatures] if isinstance(info.signed, Signed) else []
        listing.add(Event(header.seq, header.at, info.by, what, erased.reason, listed(signers)))


def _note_correction(found: JournalReport, block: shape.Block) -> None:
    header, info = block.header, block.info
    if isinstance(info.correction, shape.Correction):
        what = (
            f"time taken back from {info.correction.previous_at}; blocks with later times count as made now"
        )
        found.time_corrections.add(Event(header.seq, header.at, info.by, what, info.correction.reason))


def now(later: timedelta = timedelta(0)) -> str:
    """The present time, or one so much `later`, in the format of blocks."""
    return (datetime.now(UTC) + later).replace(tzinfo=None).isoformat(timespec="microseconds") + "Z"
