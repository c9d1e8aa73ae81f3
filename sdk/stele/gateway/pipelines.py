"""Finds the writes that a client has sent ahead, as `executemany` does, so that one request can run them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

from pygwire import messages as pg

from stele.gateway.errors import Refusal
from stele.gateway.messages import decode
from stele.gateway.prepared import Portal, Prepared
from stele.wire.transactions import BATCH_SIZE_BYTES, BATCH_STATEMENTS_MAX


class Pipelined(NamedTuple):
    """A Bind, an optional Describe, and an Execute of the unnamed portal. They take `size_bytes` of input.

    `parsed` is the new unnamed statement, if a Parse precedes the Bind.
    """

    parsed: Prepared | None
    portal: Portal
    is_described: bool
    rows_max: int
    size_bytes: int


def pipelined(
    arrived: Iterable[tuple[str, bytes, int]],
    parse: Callable[[pg.Parse], Prepared],
    bind: Callable[[pg.Bind, Prepared | None], Portal | None],
) -> list[Pipelined]:
    """The writes before any other message, such as Flush. `bind` gives None for what must run alone.

    `bind` also gets the last unnamed statement that was parsed here, which is not registered yet.
    """
    found: list[Pipelined] = []
    portal, is_described, start, held_bytes = None, False, 0, 0
    parsed = unnamed = None
    with suppress(Refusal):  # The message stays unread, and fails in its turn.
        for kind, content, end in arrived:
            match decode(kind, content) if kind in "PBDE" else None:
                case pg.Parse("") as message if portal is None and parsed is None:
                    parsed = unnamed = parse(message)
                case pg.Bind("") as message if portal is None and (portal := bind(message, unnamed)):
                    held_bytes += portal.size_bytes
                    if held_bytes > BATCH_SIZE_BYTES or len(found) == BATCH_STATEMENTS_MAX:
                        break
                case pg.Describe("P", "") if portal and not is_described:
                    is_described = True
                case pg.Execute("", rows_max) if portal:
                    found.append(Pipelined(parsed, portal, is_described, rows_max, end - start))
                    parsed, portal, is_described, start = None, None, False, end
                case _:
                    break
    return found
