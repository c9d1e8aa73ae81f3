"""Erasure: permanent removal of contents, with its progress on each replica."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import msgspec

from stele.client.access import idempotency_key_of
from stele.client.encoding import encode_json
from stele.client.errors import NotFound, VerificationFailed
from stele.client.models import Erasure
from stele.client.receipts import Receipts
from stele.client.transport import Request
from stele.format.erasure import version_ranges


class Erasures(Receipts):
    """Erasing contents, and monitoring erasures."""

    async def erase(
        self,
        table: str,
        key: str,
        versions: Sequence[int] | Literal["all"],
        *,
        reason: str,
        idempotency_key: str | None = None,
    ) -> Erasure:
        """Erase the content of revisions of a document, permanently and on every replica.

        `table` may be the id of a dropped table ("books@1"). `reason` is stored in the journal permanently.
        The erasure is committed when this returns; `erasure` reports when the contents are gone from all
        disks.

        Raises Conflict (already erased, or not allowed by the cluster), Invalid, NotFound, OutcomeUnknown,
        and VerificationFailed if the server answers with another erasure.
        """
        wanted = versions if isinstance(versions, str) else list(versions)
        body = encode_json({"table": table, "key": key, "versions": wanted, "reason": reason})
        repeat_key = idempotency_key_of(idempotency_key)
        path = self.path + "/erasures"
        request = Request("POST", path, body=body, idempotency_key=repeat_key)
        made = (await self._call(request)).decode(Erasure)
        if not _is_requested(made, table, key, wanted, reason):
            raise VerificationFailed(f"the server answers with block {made.seq}, which is another erasure")
        self.note_written(made.seq)
        return made

    async def erasure(self, seq: int, *, verify: bool | None = None) -> Erasure:
        """The erasure in block `seq`, and its progress on each replica.

        `verify` is on by default if the client has a trust policy, and proves the erasure. The progress that
        replicas report cannot be proved. Raises NotFound, VerificationFailed.
        """
        try:
            found = await self._get(f"/erasures/{seq}", Erasure)
        except NotFound as error:
            if self._verifies(verify) and "erasure" in (await self._proved_block(seq))["info"]:
                raise VerificationFailed(f"the server denies the erasure in block {seq}") from error
            raise
        if self._verifies(verify):
            block = await self._proved_block(seq)
            header, stated = block["header"], block["info"].get("erasure", {})
            proved = {"ledger": self.name, "seq": seq, "tx": header["tx"], "at": header["at"], **stated}
            if not stated or msgspec.convert(msgspec.to_builtins(found) | proved, Erasure) != found:
                raise VerificationFailed(f"block {seq} is not the erasure that the server shows")
        return found


def _is_requested(
    made: Erasure, table: str, key: str, versions: list[int] | Literal["all"], reason: str
) -> bool:
    """Whether an erasure answers this request. It omits versions that were erased before."""
    if table not in (made.table, made.table.partition("@")[0]) or (made.key, made.reason) != (key, reason):
        return False
    if isinstance(versions, str):
        return True
    wanted = version_ranges(versions)
    return all(any(low <= first and last <= high for low, high in wanted) for first, last in made.versions)
