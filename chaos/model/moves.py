"""The model of a ledger that moves to another cluster."""

from __future__ import annotations

from typing import Any

from chaos.model.exchange import Answer, Request, Wrong
from chaos.model.files import ModelWithFiles
from chaos.model.ledgers import Case, Ledger

_NEXT = {"live": ("paused",), "paused": ("live", "committed"), "committed": ("moved",), "moved": ()}


class ModelWithMoves(ModelWithFiles):
    """The model, extended with the steps of a move.

    From the first on, no request adds a block. After the last, repeated erasures and releases of holds do.
    From the commit on, reads of the present are refused.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._moves: dict[str, tuple[str, str]] = {}
        """The state and the target, by the ledger's id."""

    def refusal(self, request: Request) -> str | None:
        """The problem that writes to the request's ledger get because of a move."""
        ledger = self.ledgers.get(request.names[1])
        if ledger is None or ledger.id not in self._moves:
            return None
        if self._moves[ledger.id][0] != "moved":
            return "overloaded"
        is_repeat = request.names[2:] == ("erasures",) and dict(request.headers).get("Stele-Repeat") == "true"
        is_release = request.names[4:5] == ("holds",) and request.names[-1] == "release"
        return None if is_repeat or is_release else "ledger-read-only"

    def check(self, request: Request, answer: Answer) -> None:
        """Checks a response. Raises Wrong when it is not allowed."""
        case, refusal = Case(request, answer), self.refusal(request)
        if case.names[1:] == ("move",):
            self._move(case, self._ledger(case, case.names[0]))
        elif refusal is None:
            super().check(request, answer)
        else:
            ledger = self.ledgers[case.names[0]]
            last = ledger.last
            is_refused = f"problem:{refusal}".encode() in answer.body  # Also in the lines of a load.
            if not is_refused or (request.method == "GET" and not self._may_refuse_read(request, ledger)):
                super().check(request, answer)
            if ledger.name in self.ledgers and any(
                not _is_of_seal(each) for each in self._blocks(ledger.name, last)[1:]
            ):
                raise Wrong(f"expected {refusal}, and no new block")

    def _may_refuse_read(self, request: Request, ledger: Ledger) -> bool:
        query, has_left = dict(request.query), self._moves[ledger.id][0] != "paused"
        return "as_of" in query or (has_left and "documents" in request.names and "as_of_seq" not in query)

    def _move(self, case: Case, ledger: Ledger | None) -> None:
        step = case.body()
        if ledger is None:
            case.refused()
            return
        state, target = self._moves.get(ledger.id, ("live", step["target"]))
        if target != step["target"] or step["state"] not in (state, *_NEXT[state]):
            case.refuse("move-refused")
        elif (state, step["state"]) == ("paused", "committed"):
            last = self._blocks(ledger.name, ledger.last)[-1]["header"]
            if (last["kind"], last["seq"] + 1) != ("seal", step["size"]):
                case.refuse("move-refused")
        if case.refused():
            return
        if step["state"] == "live":
            case.expect(move=None)
            self._moves.pop(ledger.id, None)
        else:
            case.expect(move={"state": step["state"], "target": target})
            self._moves[ledger.id] = step["state"], target
            self._catch_up(ledger)


def _is_of_seal(block: Any) -> bool:
    """Whether a block is a seal, or has the roots of indexes for one."""
    tables = {each["leaf"]["table"].partition("@")[0] for each in block["revisions"]}
    return bool(block["header"]["kind"] == "seal") or tables == {"_index_roots"}
