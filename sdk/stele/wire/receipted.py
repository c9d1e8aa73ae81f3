"""The receipt that the result of a verified write carries."""

from __future__ import annotations

from collections.abc import Callable
from typing import Self

from stele.wire.errors import Invalid
from stele.wire.members import Response


class Receipted(Response, frozen=True, dict=True):
    # The receipt is not a field, so that results compare and serialize alike with and without it.
    def receipt(self) -> bytes:
        """The receipt of this revision, as Ledger.receipt with `version`, without a request.

        It has the cosignatures that the client's policy demands, and maybe no others. Raises Invalid unless
        this object was returned by a write with `verify=True`.
        """
        make: Callable[[], bytes] | None = vars(self).get("_receipt")
        if make is None:
            raise Invalid("this revision was not verified, so it has no receipt: pass verify=True")
        return make()

    def _with_receipt(self, make: Callable[[], bytes]) -> Self:
        vars(self)["_receipt"] = make
        return self
