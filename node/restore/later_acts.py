"""Lists the erasures, holds and revocations that a restore to an earlier time would undo.

It reads the requests in the archive without applying them, so it also lists those that were refused.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import chain as chained

import msgspec

from consensus.log import record
from node.access.registry import GRANTS_TABLE, TOKENS_TABLE
from node.ledger.own_ledgers import ACCESS_LEDGER, LEDGERS_TABLE, SYSTEM_LEDGER, WRITTEN_BY
from stele.backup.archive import Archive, SegmentName
from stele.backup.chains import Chain, read_chains
from stele.backup.repository import BackupInvalid
from stele.encryption import Identities, IdentityNeeded
from stele.format.times import format_time
from stele.format.wording import plural
from stele.verify.key_history import KEYS_TABLE
from storage import commands
from storage.check.findings import Progress
from storage.commands import Command, Group, Operation, decode_group

_MARGIN_US = 60_000_000
"""A segment's time may be this much earlier than that of its last entry."""


class Deletion(msgspec.Struct, frozen=True):
    """The record of a ledger's deletion in $access."""

    ledger: str
    ledger_id: str
    size: int
    root: str
    at_us: int


class LaterActs:
    """Reads what an archive has after `until_us`, and passes a line for each act to `emit`."""

    def __init__(
        self, archive: Archive, identities: Identities, until_us: int, emit: Callable[[str], None]
    ) -> None:
        self._archive = archive
        self._identities = identities
        self._until_us = until_us
        self._emit = emit
        self._counts: Counter[str] = Counter()
        self.deletions: list[Deletion] = []
        self.key_documents: list[bytes] = []
        """The later statements about keys. A segment may be signed with a key that follows its entries."""

    def read(self, chain_id: str, show: Progress) -> None:
        """Read the chain that is restored, and the chains after it. Raises RepositoryFailed."""
        chains = [each for each in read_chains(self._archive) if each.until_us >= self._until_us]
        known_us = self._until_us
        for each in sorted(chains, key=lambda each: each.id != chain_id):
            if each.id != chain_id:
                self._emit(
                    f"unknown: acts in the gap after {format_time(known_us)}, before the chain {each.id}"
                )
            self._read_chain(each, show)
            known_us = max(known_us, each.until_us)
        for what, count in self._counts.items():
            self._emit(f"and {plural(count, what)}")
        self._emit(f"unknown: acts after {format_time(known_us)}, where the archive ends")

    def _read_chain(self, chain: Chain, show: Progress) -> None:
        older = [each.backup.applied_index for each in chain.bases if each.link.at_us <= self._until_us]
        names = self._archive.names(chain.id, max(older, default=0))
        first = next((each for each in names if each.at_us >= self._until_us - _MARGIN_US), None)
        if first is None or chain.end is None:
            return
        index, is_later = first.after, False
        with closing(self._archive.fetched(chained([first], names))) as fetched:
            for name, future in fetched:
                if name.after > index:
                    self._emit(f"unknown: acts in the entries {index + 1} to {name.after}, which are missing")
                try:
                    records = future.result().body(self._identities).records[max(0, index - name.after) :]
                except (BackupInvalid, IdentityNeeded) as error:
                    if (
                        isinstance(error, IdentityNeeded)
                        and not self._identities
                        and name.at_us <= self._until_us
                    ):
                        raise
                    self._emit(f"unknown: acts up to {format_time(name.at_us)}, because {error}")
                    records = []
                for group in _groups(name, records):
                    is_later |= group.at > self._until_us  # As in the replay, even if the clock went back.
                    self._take(group, is_later=is_later)
                index = name.last
                show("reading later entries", index - first.after, max(index, chain.end.last) - first.after)

    def _take(self, group: Group, *, is_later: bool) -> None:
        for command in group.commands:
            is_own = isinstance(command, commands.Transact) and command.ledger in (
                ACCESS_LEDGER,
                SYSTEM_LEDGER,
            )
            for operation in command.operations if isinstance(command, commands.Transact) and is_own else ():
                self._take_record(command.ledger, operation, group.at, is_later=is_later)
            if not is_later:
                continue
            if isinstance(command, commands.Erase) and command.by == WRITTEN_BY:
                self._counts["automatic erasure"] += 1
            elif isinstance(command, commands.SignApproval):
                self._counts["approver's signature"] += 1
            elif (text := _described(command)) is not None:
                self._emit(f"{format_time(group.at)} {text}")

    def _take_record(self, ledger: str, operation: Operation, at_us: int, *, is_later: bool) -> None:
        """Describe a write to one of the cluster's own ledgers."""
        document = msgspec.json.decode(operation.payload or b"{}")
        place, text = (ledger, operation.table), None
        if place == (ACCESS_LEDGER, LEDGERS_TABLE) and document.get("act") == "delete":
            found = msgspec.convert(document | {"at_us": at_us}, Deletion)
            text = (
                f"deletion of the ledger {found.ledger}; --until {format_time(at_us - 1)} restores all of it"
            )
            if is_later:
                self.deletions.append(found)
            else:
                self._emit(f"not undone: {format_time(at_us)} {text}")
        elif place == (ACCESS_LEDGER, TOKENS_TABLE) and document.get("revoked"):
            text = f"revocation of the token {operation.key} of {document['principal']}"
        elif place == (ACCESS_LEDGER, GRANTS_TABLE) and operation.op == "delete":
            text = f"removal of the grant {operation.key}"
        elif place == (SYSTEM_LEDGER, KEYS_TABLE) and is_later:
            self.key_documents.append(operation.payload)
            text = f"change of the signing key of {operation.key}"
        if text is not None and is_later:
            self._emit(f"{format_time(at_us)} {text}")


def _groups(name: SegmentName, records: list[bytes]) -> Iterator[Group]:
    """The commands of a segment's entries. Raises BackupInvalid."""
    try:
        for each in records:
            if record.check(each).kind is record.Kind.REGULAR:
                yield decode_group(record.payload_of(each))
    except (record.RecordCorrupt, msgspec.MsgspecError) as error:
        raise BackupInvalid(f"{name.path} is forged, or was made by a later release: {error}") from error


def _described(command: Command) -> str | None:
    """Describe a command that erases or protects contents."""
    match command:
        case commands.Erase():
            return f"erasure of {command.ledger}/{command.table}/{command.key}"
        case commands.PlaceHold():
            scope = command.key or f"{command.prefix or ''}*"
            return f"hold on {command.ledger}/{command.table}/{scope}"
        case commands.ReleaseHold():
            return f"release of the hold {command.hold} on {command.ledger}/{command.table}"
        case commands.SetRetention():
            return f"retention of {command.ledger}/{command.table}: {command.keep_days} days"
        case commands.SetApprovals():
            return f"approval rules of {command.ledger}/{command.table}"
        case commands.RequestApproval():
            text = _described(command.wanted)
            return text and f"request for approval: {text}"
        case _:
            return None
