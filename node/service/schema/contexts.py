"""Places the context of a transaction that has definitions.

Proofs, holds and erasures tie a context to the documents in its own block, and a transaction has only one
context. So all documents of such a transaction must be in one block.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.problems import Problem
from stele.rules.system import CONTEXTS_TABLE
from storage.commands import Steps, Transact


def with_placed_context(command: Steps) -> Steps:
    """Move the command's context to the step that writes documents. Raises Problem if there are several."""
    context = [each for each in command.system if each.table == CONTEXTS_TABLE]
    writing = [(at, each) for at, each in enumerate(command.steps) if isinstance(each, Transact)]
    if not (context and writing):
        return command
    if len(writing) > 1 or command.operations:
        detail = (
            "a transaction with a context cannot write documents both before and after a definition: move "
            "the writes together, or leave out the context. Nothing was written"
        )
        raise Problem("rule-refused", detail)
    steps, (at, step) = [*command.steps], writing[0]
    steps[at] = replace(step, system=(*step.system, *context))
    others = [each for each in command.system if each not in context]
    return replace(command, steps=tuple(steps), system=tuple(others))
