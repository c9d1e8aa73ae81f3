"""Timestamps of a ledger's checkpoints by an outside authority (RFC 3161)."""

from __future__ import annotations

import base64
from typing import Annotated

import msgspec
from msgspec import Meta

from node import limits
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.parameters import NUMBER_MAX, LedgerQuery, Limit
from node.api.edge.route import Call, Routes
from node.api.v1 import schemas
from node.service.views import Views
from node.trust.timestamping import Timestamps

TIMESTAMPED_PER_PAGE_MAX = 100
"""The most checkpoints in a page of timestamps. Each takes tens of kilobytes with its RFC 3161 token."""

ROUTES = Routes("journal", "/v1/ledgers/{ledger}/timestamps")


class TimestampsQuery(LedgerQuery, kw_only=True, frozen=True):
    from_size: Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Smallest checkpoint in the page.")] = 0
    limit: Limit = limits.PAGE_LIMIT_DEFAULT


class TimestampAnswer(msgspec.Struct, frozen=True):
    """The timestamp of a checkpoint of `size` blocks with `root`.

    `token` is the authority's answer (TimeStampResp of RFC 3161, in base64). It covers the checkpoint's text
    without signatures.
    """

    size: schemas.Count
    root: schemas.Hash
    token: str


class SignedTimestampAnswer(msgspec.Struct, frozen=True):
    """The timestamp of a signed checkpoint of `size` blocks with `root`.

    `token` is the authority's answer (TimeStampResp of RFC 3161, in base64). It covers exactly `note`: the
    checkpoint with the signatures that it had then.
    """

    size: schemas.Count
    root: schemas.Hash
    token: str
    note: str


class TimestampsAnswer(msgspec.Struct, frozen=True):
    """The RFC 3161 timestamps of one page of checkpoints.

    Those in `signed` cover a checkpoint with its signatures. Those in `timestamps` were made by earlier
    versions of Stele, and cover only the checkpoint's text.
    """

    timestamps: list[TimestampAnswer]
    signed: list[SignedTimestampAnswer]


@ROUTES("GET", "", "Timestamps, smallest checkpoint first.", permission="verify", problems=("block-unknown",))
async def list_timestamps(
    call: Call, query: TimestampsQuery, views: Views, timestamps: Timestamps
) -> WholeAnswer[TimestampsAnswer]:
    """List the timestamps of a ledger's checkpoints.

    The cluster requests them if the setting `timestamp_url` names an authority. The next page begins after
    the largest size in this one; an empty page is the last.
    """
    journal = await views.journal(call.reading(query))
    limit = min(query.limit, TIMESTAMPED_PER_PAGE_MAX)
    # Older clients know only the first list, and would take a token of the second for a forged one.
    page = TimestampsAnswer([], [])
    for each in timestamps.from_size(journal.ledger_id, query.from_size, limit):
        members = each.size, each.root.hex(), base64.b64encode(each.token).decode()
        if each.note is None:
            page.timestamps.append(TimestampAnswer(*members))
        else:
            page.signed.append(SignedTimestampAnswer(*members, each.note))
    return answer_struct(page)
