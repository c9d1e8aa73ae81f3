"""Lists acts: journal events that `changes()` omits, such as erasures and schema changes."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.parameters import NUMBER_MAX, LedgerQuery, Seq
from node.api.edge.route import Call, Routes
from node.problems import Problem
from node.service.journal_acts import JournalActs
from node.service.views import Views
from stele.format.errors import InvalidTime
from stele.format.times import parse_time
from stele.rules.contexts import SOURCE_TABLE
from stele.wire.acts import Act, ActPage

PAGE_BLOCKS_MAX = 10_000
PAGE_ACTS = 1_000
"""The page size for listing journal events such as erasures and schema changes.

A page includes all of its last block. Events that the sender may not see do not count.
"""

ROUTES = Routes("journal", "/v1/ledgers/{ledger}")

_Time = Annotated[str, Meta(description="An inclusive bound of the blocks' times (RFC 3339).")]


class ActsQuery(LedgerQuery, kw_only=True, frozen=True):
    first_seq: Seq = 0
    last_seq: Seq = NUMBER_MAX
    since: _Time | UnsetType = UNSET
    until: _Time | UnsetType = UNSET
    table: Annotated[str, Meta(description="Only acts on tables with this name.")] | UnsetType = UNSET
    key: Annotated[str, Meta(description="Only acts on documents with this key.")] | UnsetType = UNSET
    by: Annotated[str, Meta(description="Only acts of this principal or claimed user.")] | UnsetType = UNSET
    newest: Annotated[bool, Meta(description="Begin with the last block.")] = False


@ROUTES("GET", "/acts", "A page; pass `next` as `first_seq`, or `last_seq` if `newest`.", permission="verify")
async def list_acts(call: Call, query: ActsQuery, views: Views) -> WholeAnswer[ActPage]:
    """List erasures, files, changes of tables, and writes whose contents the sender may not read.

    Without `audit` on the ledger, it lists only the files and erasures of readable tables. A page can be
    empty without being the last one.
    """
    journal = await views.journal(call.reading(query))
    first_seq, last_seq = query.first_seq, min(query.last_seq, journal.size - 1)
    if query.since is not UNSET:
        before = journal.seq_at(_time_us(query.since, "since") - 1)
        first_seq = max(first_seq, 0 if before is None else before + 1)
    if query.until is not UNSET:
        end = journal.seq_at(_time_us(query.until, "until"))
        last_seq = min(last_seq, -1 if end is None else end)
    table, key, by = (None if each is UNSET else each for each in (query.table, query.key, query.by))
    search = JournalActs(journal, call.names[0], call.principal, call.read_notes, table, key, by)
    seqs = range(first_seq, last_seq + 1)[:: -1 if query.newest else 1]
    acts, left = list[Act](), seqs[:PAGE_BLOCKS_MAX]
    while left and len(acts) < PAGE_ACTS and not search.is_exhausted:
        async with views.reads.slice():
            found, left = search.slice(left)
        acts += found
    searched = seqs.index(left[0]) if left else PAGE_BLOCKS_MAX
    count = searched if len(acts) < PAGE_ACTS else seqs.index(acts[PAGE_ACTS - 1].block) + 1
    acts = [each for each in acts if each.block in seqs[:count]]
    following = seqs[count] if count < len(seqs) else None
    has_source = views.store.view(call.names[0]).table(SOURCE_TABLE) is not None
    return answer_struct(ActPage(acts, first_seq, last_seq, following, search.omissions(has_source)))


def _time_us(text: str, field: str) -> int:
    try:
        return parse_time(text)
    except InvalidTime as error:
        raise Problem("invalid-parameter", f"{field}: {error}", field=field) from None
