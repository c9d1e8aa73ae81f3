"""`stele drill rewrite`: forge the history of a temporary ledger, and show how that is detected."""

from __future__ import annotations

import json

from stele.cli.drill.sandbox import DrillFailed, Sandbox, open_sandbox
from stele.cli.process.exits import Exit

_TRUE_AMOUNT = 900
_FORGED_AMOUNT = 100


def rewrite() -> None:
    """Forge a ledger using its real signing keys, and detect the forgery with a saved checkpoint.

    Needs the server's package, but no cluster. Works in a temporary folder, and ignores your settings. Prints
    each command that it runs. Ends with exit code 1 if a step has another result than described.
    """
    with open_sandbox() as sandbox:
        play(sandbox)


def play(sandbox: Sandbox) -> None:
    """Create and fill a ledger, forge its history, and detect the forgery. Raises DrillFailed."""
    _create(sandbox)
    original = _record(sandbox)
    _forge(sandbox, original)
    _expose(sandbox)


def _create(sandbox: Sandbox) -> None:
    sandbox.say("1. You create a ledger. Its operator secretly copies the folder, with every signing key.")
    sandbox.export(STELE_LOCAL="books", STELE_STATE_DIR="you")
    sandbox.run("stele ledger create books")
    sandbox.run("stele verify books")  # This waits for a seal, so each run has the same number of blocks.
    sandbox.run('stele query books "CREATE TABLE payments (id TEXT PRIMARY KEY, amount INT)"')
    sandbox.run("stele policy make books -o public.keys")
    # This seals the journal. Both folders then add one write and one seal, and so have the same length.
    sandbox.run("stele checkpoint save vault books")
    sandbox.stop_nodes()
    sandbox.run("cp -a books forged  # once its node has stopped")


def _record(sandbox: Sandbox) -> str:
    sandbox.say(
        f"2. You pay Bob {_TRUE_AMOUNT}, and save a checkpoint (the history's signed hash) "
        "out of the operator's reach."
    )
    _pay(sandbox, _TRUE_AMOUNT)
    sandbox.run("stele receipt get books payments bob -o bob.receipt --policy public.keys")
    sandbox.run("stele checkpoint save vault books")
    original = _verify(sandbox)
    _show(sandbox, original)
    return original


def _forge(sandbox: Sandbox, original: str) -> None:
    sandbox.say(
        f"3. In the copy, the operator writes that Bob got {_FORGED_AMOUNT}. "
        "A new auditor finds nothing wrong."
    )
    sandbox.export(STELE_LOCAL="forged", STELE_STATE_DIR="auditor")
    _pay(sandbox, _FORGED_AMOUNT)
    forged = _verify(sandbox)
    if forged != original:
        raise DrillFailed(f"the drill failed: the forgery ({forged}) differs from the original ({original})")
    _show(sandbox, f"{forged} (the same id, length and keys)")
    sandbox.stop_nodes()
    verdict = sandbox.run("steled fsck forged").rpartition(": ")[2]
    _show(sandbox, verdict)


def _expose(sandbox: Sandbox) -> None:
    sandbox.say("4. Your checkpoint exposes the forgery, and Bob's receipt proves the true amount.")
    # The auditor has seen only the forgery, so the evidence can only come from the saved checkpoints.
    refusal = sandbox.run(
        "stele verify books --policy public.keys --checkpoints vault", expected=Exit.VERIFICATION_FAILED
    )
    # The second line names a file of evidence, which the drill deletes.
    _show(sandbox, refusal.partition("\n")[0].removeprefix("stele: "))
    receipt = json.loads(sandbox.run("stele verify bob.receipt --policy public.keys"))
    if receipt["data"]["amount"] != _TRUE_AMOUNT:
        raise DrillFailed(f"the drill failed: the receipt proves {receipt['data']}, not {_TRUE_AMOUNT}")
    _show(sandbox, f"{receipt['result']}: {json.dumps(receipt['data'])}")


def _pay(sandbox: Sandbox, amount: int) -> None:
    rows = f"('al',40), ('bob',{amount}), ('jo',75)"
    sandbox.run(f'stele query books "INSERT INTO payments (id, amount) VALUES {rows}"')  # noqa: S608


def _verify(sandbox: Sandbox) -> str:
    report = json.loads(sandbox.run("stele verify books --policy public.keys"))
    return f"{report['result']}: ledger {report['ledger_id']}, {report['blocks']} blocks"


def _show(sandbox: Sandbox, result: str) -> None:
    """Print a result, with a line for each sentence."""
    sandbox.say("     => " + result.strip().replace(". ", ".\n        "))
