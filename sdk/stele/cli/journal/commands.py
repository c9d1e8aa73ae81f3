"""Commands that read a ledger's journal: `stele block`, `checkpoint`, `proof` and `export`."""

from __future__ import annotations

import sys
from dataclasses import replace
from typing import Annotated, Any

from cyclopts import App, Parameter

from stele.cli.options.connection import CONNECTION, SESSION, Connection, File, Flag, Session
from stele.cli.options.encryption import RecipientTexts
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.terminal.output import item_of
from stele.cli.terminal.progress import TERMINAL
from stele.client import SignedCheckpoint
from stele.client.transport.local import user_of
from stele.client.transport.route import is_folder
from stele.client.trust.memory import state_path
from stele.format.wording import plural
from stele.journal.exporting import export_journal
from stele.local.remembered import RememberedFolder
from stele.verify.merkle import verify_consistency, verify_inclusion

BLOCK_COLUMNS = ("seq", "kind", "at", "revision_count", "tx")

block_app = App(name="block", help="Show the blocks of a journal.")
checkpoint_app = App(name="checkpoint", help="Signed checkpoints of a journal.")
checkpoint_app.command(
    "stele.cli.proofs.witness:cosign_checkpoint",
    name="cosign",
    help="Have witnesses cosign the newest checkpoint.",
)
checkpoint_app.command(
    "stele.cli.proofs.saved_checkpoints:save_checkpoints",
    name="save",
    help="Save checkpoints outside the cluster.",
)
proof_app = App(name="proof", help="Merkle proofs of a journal.")


@block_app.command(name="show")
def show_block(ledger: str, seq: int, /, *, session: Session = SESSION) -> None:
    """Show one block: header, information and revisions."""
    with session.open() as client:
        session.printer().item(client.ledger(ledger).block(seq))


@block_app.command(name="list")
def list_blocks(
    ledger: str,
    /,
    *,
    from_seq: Annotated[int, Parameter(name="--from")] = 0,
    limit: int | None = None,
    session: Session = SESSION,
) -> None:
    """List blocks in order. With -o json, they are complete.

    Parameters
    ----------
    from_seq
        Start at this block.
    limit
        Maximum number of blocks.
    """
    with session.open() as client:
        blocks = client.ledger(ledger).blocks(from_seq, limit=limit)
        items = blocks if session.format == "json" else (block["header"] for block in blocks)
        session.printer().items(items, BLOCK_COLUMNS)


@checkpoint_app.command(name="show")
def show_checkpoint(ledger: str, /, *, session: Session = SESSION) -> None:
    """Show the newest checkpoint. With --verifier-key it is verified and remembered.

    With -o table and standard output piped, prints the signed note itself.
    """
    with session.open() as client:
        checkpoint = client.ledger(ledger).checkpoint()
    if session.format == "table" and not sys.stdout.isatty():
        sys.stdout.write(checkpoint.note)
    else:
        session.printer().item(_checkpoint_item(checkpoint))


@checkpoint_app.command(name="forget")
def forget_checkpoint(ledger: str, /, *, connection: Connection = CONNECTION) -> int:
    """Forget the remembered checkpoints and key of a ledger.

    Use it after its cluster was replaced or restored from a backup. With --policy or --verifier-key, it also
    forgets what was seen at other addresses. With --local, it also forgets the sizes of all ledgers of the
    folder, so that the folder may be an older copy or a new one.
    """
    memory = connection.memory()
    # Errors advise --verifier-key, which must also work while STELE_POLICY is set.
    by_key, by_policy = replace(connection, policy=None), replace(connection, verifier_key=None)
    with by_key.open() as client:
        pinned = memory.pinned_key(client.endpoints, ledger)
        trusts = [trust for each in (by_key, by_policy) if (trust := each.trust()) is not None]
        keys = {trust.key_of(ledger, pinned) for trust in trusts} or {None}
        forgotten = [memory.forget(client.endpoints, ledger, key) for key in keys]
    if is_folder(endpoint := client.endpoints[0]):
        forgotten.append(RememberedFolder(str(user_of(endpoint).path.resolve())).forget())
    if not any(forgotten):
        complain(f"no saved state for ledger {ledger!r} at {connection.endpoints} in {state_path()}")
        return Exit.NOT_FOUND
    return Exit.OK


@proof_app.command(name="inclusion")
def prove_inclusion(ledger: str, seq: int, /, *, session: Session = SESSION) -> None:
    """Prove that a block is in the journal of the newest checkpoint."""
    with session.open() as client:
        journal = client.ledger(ledger)
        checkpoint = journal.checkpoint()
        proof = journal.inclusion(seq, checkpoint.size)
    path = [_hash(text) for text in proof.path]
    verify_inclusion(_hash(proof.leaf_hash), seq, checkpoint.size, path, checkpoint.root)
    session.printer().item(item_of(proof) | {"checkpoint": checkpoint.note, "signed": checkpoint.verified})


@proof_app.command(name="consistency")
def prove_consistency(
    ledger: str,
    from_size: int,
    to_size: int | None = None,
    /,
    *,
    root: str | None = None,
    session: Session = SESSION,
) -> None:
    """Prove that the journal of one size is a prefix of the journal of a later size.

    Parameters
    ----------
    from_size
        The earlier size, in blocks.
    to_size
        The later size; by default that of the newest checkpoint.
    root
        The root that you know for the earlier size, in hex. The proof is then checked against the newest
        checkpoint.
    """
    with session.open() as client:
        journal = client.ledger(ledger)
        if to_size is not None:
            session.printer().item(journal.consistency(from_size, to_size))
            return
        checkpoint = journal.checkpoint()
        proof = journal.consistency(from_size, checkpoint.size)
    if root is not None:
        path = [_hash(text) for text in proof.path]
        verify_consistency(from_size, checkpoint.size, path, _hash(root), checkpoint.root)
    session.printer().item(item_of(proof) | {"checkpoint": checkpoint.note, "signed": checkpoint.verified})


def export(
    ledger: str,
    /,
    *,
    file: File = None,
    from_seq: Annotated[int, Parameter(name="--from")] = 0,
    to_seq: Annotated[int | None, Parameter(name="--to")] = None,
    recipient: RecipientTexts = (),
    without_contents: Flag = False,
    connection: Connection = CONNECTION,
) -> None:
    """Export the journal as NDJSON, which `stele verify --file` checks offline.

    With a policy or key, it is verified while it is written. If that fails, the exit code is 6, and standard
    output may already have all of it. If contents are erased meanwhile, a file is extended by those erasures.
    If that is impossible, as for a pipe, the exit code is 5: repeat the export.

    Parameters
    ----------
    file
        File to write, atomically and for its owner only; .gz is compressed, as is .gz.age with
        --recipient. It replaces an earlier export only if it contains that export. By default standard
        output.
    from_seq
        The first block.
    to_seq
        The end, exclusive; by default all present blocks.
    without_contents
        Accept that the export lacks contents, such as those that the role auditor may not read. Such an
        export cannot be imported. Erased contents need no flag.
    """
    if recipient and (file or "-") == "-" and sys.stdout.isatty():
        raise UsageError("an encrypted export is binary: give -o FILE, or redirect standard output")
    with connection.open() as client:
        withheld = export_journal(
            client.ledger(ledger),
            file or "-",
            from_seq,
            to_seq,
            observer=TERMINAL,
            recipients=recipient,
            without_contents=without_contents,
        )
    if withheld and not without_contents:
        complain(
            f"the contents of {plural(withheld, 'revision')} were erased after the export's last block. To "
            "import a ledger up to that block, export all of it, and give the end to stele import"
        )


def _checkpoint_item(checkpoint: SignedCheckpoint) -> dict[str, Any]:
    return {
        "origin": checkpoint.origin,
        "size": checkpoint.size,
        "root": checkpoint.root.hex(),
        "verified": checkpoint.verified,
        "note": checkpoint.note,
    }


def _hash(text: str) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError as error:
        raise InputError(f"{text[:80]!r} is not a hash in hex") from error
