"""Retention of a table's contents: minimum periods, automatic erasure, and holds."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from stele.client.encoding import encode_json, texts_of
from stele.client.errors import NotFound, Unavailable, VerificationFailed
from stele.client.models import Key, key_text
from stele.client.proofs.reads import ProvedReads
from stele.client.session import LedgerSession, name_and_id
from stele.client.tables.hold_extents import Kind, covers_nothing, extent_of
from stele.client.transport.http import Request
from stele.common.observer import Warn, log_warning
from stele.format.hold import Hold as RecordedHold
from stele.format.hold import release_text
from stele.format.names import table_name
from stele.format.note import SigningKey, sign_note
from stele.rules.holds import is_concealed, replaced_id, stands_for
from stele.verify.proof import Proven
from stele.wire.retention import Hold, TableRules

_OPEN_ATTEMPTS = 5


class Retentions:
    """Reading and changing retention rules and holds."""

    def __init__(self, session: LedgerSession, reads: ProvedReads) -> None:
        self._session, self._reads = session, reads

    async def retention(self, table: str, *, verify: bool | None = None) -> TableRules:
        """Return a table's retention periods and legal holds. Raises NotFound, VerificationFailed.

        `table` is its name or id. The id also reaches a dropped table whose name another one has taken.
        Except for such a table, the periods are proved if the client has a trust policy. To prove a hold,
        call `hold()`.
        """
        name, query = name_and_id(table)
        answer = await self._session.call(
            Request("GET", self._session.table_path(name) + "/retention", query)
        )
        rules = answer.decode(TableRules)
        proven = await self._reads.proved_entry(name) if self._session.should_verify(verify) else None
        if proven is None or table not in (name, proven.table):
            return rules
        if (kept := proven.retention) is None:
            return replace(rules, keep_days=None, erase_after_days=None)
        return replace(rules, keep_days=kept.keep_days, erase_after_days=kept.erase_after_days)

    async def proved_table(self, table: str, key: Key = "-") -> Proven:
        """Prove a table's rules and a document's newest revision, even if the table was dropped.

        The result's `holds` include their reason and scope, even if the catalogue stores only a hash.
        """
        key = key_text(key)
        for _ in range(_OPEN_ATTEMPTS):
            proven = await self._reads.proved_entry(table, key)
            if not any(map(is_concealed, proven.holds)):
                return proven
            shown = {each.id: each for each in (await self.retention(table, verify=False)).holds}
            if any(each.id not in shown for each in proven.holds):
                continue  # Released meanwhile.
            holds = {each: _recorded(shown[each.id], proven) for each in proven.holds}
            if not all(stands_for(each, hold, shown[each.id].salt) for each, hold in holds.items()):
                raise VerificationFailed(f"table {table!r} does not have its holds as the server shows them")
            return dataclasses.replace(proven, holds=tuple(holds.values()))
        raise Unavailable(f"the holds of table {table!r} keep changing: try again")

    async def set_retention(
        self, table: str, *, keep_days: int, erase_after_days: int | UnsetType | None = UNSET
    ) -> TableRules:
        """Set how many days the content of each revision is kept.

        `keep_days` can only be increased. Documents without a change for `erase_after_days` lose their
        contents. Omit that argument to keep the current setting, or pass None to turn it off. With a trust
        policy, the result is proved. Raises VerificationFailed, Conflict, NotFound.
        """
        wanted: dict[str, int | None] = {"keep_days": keep_days}
        if not isinstance(erase_after_days, UnsetType):
            wanted["erase_after_days"] = erase_after_days
        body = encode_json(wanted)
        table, query = name_and_id(table)
        if self._session.trust is not None and isinstance(erase_after_days, UnsetType):
            # The request omits this number, so the proof below must show that it has not changed.
            present = (await self._reads.proved_entry(table)).retention
            wanted["erase_after_days"] = None if present is None else present.erase_after_days
        answer = await self._session.call(
            Request("PUT", self._session.table_path(table) + "/retention", query, body=body, once=True)
        )
        rules = answer.decode(TableRules)
        if self._session.trust is not None:
            proven = (await self._reads.proved_entry(table)).retention
            stated = {"keep_days": rules.keep_days, "erase_after_days": rules.erase_after_days}
            expected = (*wanted.items(), *stated.items())
            if proven is None or any(getattr(proven, name) != days for name, days in expected):
                raise VerificationFailed(
                    f"table {table!r} does not have the retention that was sent: find out who has changed it"
                )
        return rules

    async def place_hold(
        self,
        table: str,
        *,
        reason: str,
        key: object = None,
        prefix: str | None = None,
        release_keys: Sequence[str] = (),
        release_quorum: int = 0,
        future: bool = False,
        warn: Warn = log_warning,
    ) -> Hold:
        """Place a hold, which prevents erasure, on a document, a key prefix, or a whole table.

        `table` is its name or id. The id also reaches a dropped table whose name another one has taken.
        Contents are kept until the hold is released. With `release_keys` (verifier keys), `release_quorum` of
        them must sign the release.

        In a table with a primary key, `key` may be its value, or a tuple of its values, and `prefix` their
        beginning. A string that already matches stored document keys is used unchanged. `warn` is called if
        the string is converted to a different key.

        A key or prefix without any contents may be misspelt, and raises Invalid. `future` accepts it, for
        contents that will be written later. A hold on a whole table does not need `future`.

        With a policy, the hold is proved, because a compromised leader could name other keys. Raises
        VerificationFailed, Conflict, Invalid, NotFound.
        """
        named: dict[Kind, object] = {"key": key, "prefix": prefix}
        extents = {
            kind: await extent_of(self._session, table, kind, given)
            for kind, given in named.items()
            if given is not None
        }
        for extent in extents.values():
            if extent.gap and not future:
                raise covers_nothing(extent.gap)
        body = {kind: each.text for kind, each in extents.items()}
        signers = {"release_keys": texts_of(release_keys), "release_quorum": release_quorum}
        name, query = name_and_id(table)
        request = Request(
            "POST",
            self._session.table_path(name) + "/holds",
            query,
            body=encode_json({**body, **signers, "reason": reason}),
            repeat=False,
        )
        hold = await self._session.fetch(request, Hold)
        if self._session.trust is not None:
            proven = await self._reads.proved_entry(name)
            former = None if table in (name, proven.table) else table
            wanted = (
                reason,
                body.get("key"),
                body.get("prefix"),
                texts_of(release_keys),
                release_quorum,
                former,
            )
            sent = RecordedHold(hold.id, hold.by, *wanted)
            if not any(stands_for(each, sent, hold.salt) for each in proven.holds):
                raise VerificationFailed(
                    f"table {table!r} does not have hold {hold.id} as it was sent: compare its keys, and "
                    "find out who has changed it"
                )
        for extent in extents.values():
            for each in extent.warnings:
                warn(each)
        return hold

    async def hold_gap(self, table: str, kind: Kind, given: str) -> str | None:
        """Why a hold on a key or prefix would keep no present contents; None if it would keep some."""
        return (await extent_of(self._session, table, kind, given)).gap

    async def hold(self, table: str, id: int) -> Hold:
        """One hold on a table, or on a dropped one that had its name.

        With a policy, it is proved. Raises NotFound, VerificationFailed.
        """
        rules = await self.retention(table_name(table), verify=False)
        found = next((each for each in rules.holds if each.id == id), None)
        if found is None:
            raise NotFound(f"table {table!r} has no hold {id}")
        if self._session.trust is not None:
            proven = await self._reads.proved_entry(table_name(table))
            if not any(stands_for(each, _recorded(found, proven), found.salt) for each in proven.holds):
                raise VerificationFailed(f"table {table!r} does not have hold {id} as the server shows it")
        return found

    async def conceal_holds(self, table: str) -> list[Hold]:
        """Hide the details of legal holds from receipts, in all tables that have had this name.

        Holds placed by version 0.2.0 or earlier are readable in receipts. Each is replaced by an equal hold
        that has a new id and appears only as a hash. With a policy, this is proved. Repeat the call after an
        interruption. Returns all holds of these tables. Raises Conflict, NotFound, VerificationFailed.
        """
        name = table_name(table)
        rules = await self.retention(name, verify=False)
        for plain in [each.id for each in rules.holds if each.salt is None]:
            request = Request("POST", f"{self._session.table_path(name)}/holds/{plain}/conceal", repeat=False)
            rules = await self._session.fetch(request, TableRules)
            if self._session.trust is not None and plain not in map(
                replaced_id, (await self._reads.proved_entry(name)).holds
            ):
                raise VerificationFailed(f"the server has not concealed hold {plain} of table {name!r}")
        return rules.holds

    async def sign_release(self, table: str, hold: int | Hold, key: SigningKey) -> str:
        """Sign the release of a legal hold with `key`. Return the signed text to pass to `release_hold`.

        Pass the result of `hold()` that the signer has reviewed. Without a policy, a compromised node
        can name another ledger, and so get a signature that releases a hold there. Raises NotFound,
        Conflict during an import, and VerificationFailed when the server wants something else signed.
        """
        number = hold if isinstance(hold, int) else hold.id
        found = await self.hold(table, number)
        ledger_id, copy_id = await self._session.copy()
        text = release_text(ledger_id, found.table_id, number, copy_id)
        if (
            table not in (found.table_id, table_name(found.table_id))
            or text != found.release_text
            or (isinstance(hold, Hold) and hold != found)
        ):
            raise VerificationFailed(
                f"the server asks to sign something other than the release of hold {number}, as it was shown"
            )
        return await asyncio.to_thread(sign_note, text, key)

    async def release_hold(self, table: str, hold: int, notes: Sequence[str] = ()) -> TableRules:
        """Release a hold.

        `notes` are signed notes over its `release_text`. With a policy, the release is proved. Raises
        Conflict, NotFound, VerificationFailed.
        """
        path = f"{self._session.table_path(table_name(table))}/holds/{hold}/release"
        request = Request("POST", path, body=encode_json({"notes": texts_of(notes)}), repeat=False)
        rules = await self._session.fetch(request, TableRules)
        if self._session.trust is not None:
            proven = await self._reads.proved_entry(table_name(table))
            # A proof from before the hold lacks it, too.
            if proven.checkpoint.size <= hold or any(each.id == hold for each in proven.holds):
                raise VerificationFailed(f"the server has not released hold {hold} of table {table!r}")
        return rules


def _recorded(hold: Hold, proven: Proven) -> RecordedHold:
    """Convert a legal hold from a response to the catalogue's format, with its details in clear text."""
    former = None if hold.table_id == proven.table else hold.table_id
    release = tuple(hold.release_keys), hold.release_quorum
    return RecordedHold(hold.id, hold.by, hold.reason, hold.key, hold.prefix, *release, former)
