"""`stele transact` and `stele transaction`: commit a transaction, and look up its outcome."""

from __future__ import annotations

from cyclopts import App

from stele.cli.data.verified_writes import Proving
from stele.cli.options.connection import SESSION, Flag, InputArgument, Session, Unverified
from stele.cli.options.context import Context, context_of
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.process.exits import UsageError
from stele.load.sources import read_whole

transaction_app = App(name="transaction", help="Show transactions.")


def transact(
    ledger: str,
    file: InputArgument,
    /,
    *,
    idempotency_key: str | None = None,
    verify: Flag = False,
    context: Context = (),
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> None:
    """Commit a transaction over several documents: all of it, or none.

    Parameters
    ----------
    file
        JSON (- for standard input): {"operations": [{"op": "put", "table", "key", "data"}, …],
        "conditions": […], "read_seq": …}. An operation may also be {"op": "delete", "table", "key"}, or
        {"op": "update", "table", "key", "add": {…}, "set": {…}, "remove": […]}
    idempotency_key
        A repeated transaction with the same key does not write again.
    verify
        Verify that the signed journal has the writes. Without a key, trust the server's key on first use.
    """
    body = read_whole(file)
    signer, proving = author.key(), Proving(verify=verify)
    with proving.client(session, ledger) as client:
        committed = (
            client.ledger(ledger, signer=signer)
            .with_context(context_of(context))
            .write_json(body, idempotency_key=idempotency_key, verify=verify)
        )
    session.printer().item(committed)
    proving.report(session, committed)


@transaction_app.command(name="show")
def show_transaction(
    ledger: str, tx: str, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """Show the outcome of a transaction: committed, refused, waiting for approvals, or unknown."""
    with session.open() as client:
        found = client.ledger(ledger).transaction(tx, verify=False if unverified else None)
    if found.status != "committed" and session.trusts and not unverified:
        raise UsageError(
            f"the server says that the transaction is {found.status}. This has no proof, and a policy or key "
            "demands proofs: --unverified accepts it"
        )
    session.printer().item(found)
