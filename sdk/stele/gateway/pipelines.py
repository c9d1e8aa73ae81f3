"""Finds the writes that a client has sent ahead, as `executemany` does, so that one request can run them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

from pygwire import messages as pg

from stele.gateway.errors import Refusal
from stele.gateway.messages import decode
from stele.gateway.prepared import Portal
from stele.wire.transactions import BATCH_SIZE_BYTES, BATCH_STATEMENTS_MAX


class Pipelined(NamedTuple):
    """A Bind, an optional Describe, and an Execute of the unnamed portal. They take `size_bytes` of input."""

    portal: Portal
    is_described: bool
    rows_max: int
    size_bytes: int


def pipelined(
    arrived: Iterable[tuple[str, bytes, int]], bind: Callable[[pg.Bind], Portal | None]
) -> list[Pipelined]:
    """The writes before any other message, such as Flush. `bind` gives None for what must run alone."""
    found: list[Pipelined] = []
    portal, is_described, start, held_bytes = None, False, 0, 0
    with suppress(Refusal):  # The message stays unread, and fails in its turn.
        for kind, content, end in arrived:
            match decode(kind, content) if kind in "BDE" else None:
                case pg.Bind("") as message if portal is None and (portal := bind(message)):
                    held_bytes += portal.size_bytes
                    if held_bytes > BATCH_SIZE_BYTES or len(found) == BATCH_STATEMENTS_MAX:
                        break
                case pg.Describe("P", "") if portal and not is_described:
                    is_described = True
                case pg.Execute("", rows_max) if portal:
                    found.append(Pipelined(portal, is_described, rows_max, end - start))
                    portal, is_described, start = None, False, end
                case _:
                    break
    return found
