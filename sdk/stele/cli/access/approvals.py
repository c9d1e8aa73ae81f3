"""`stele approval`: manage approval rules, and request, sign or refuse changes that need approval."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal, get_args

from cyclopts import App, Parameter

from stele.cli.access.reviews import is_confirmed
from stele.cli.data.documents import read_data
from stele.cli.data.key_hints import hinting_at_key
from stele.cli.data.transactions import show_transaction
from stele.cli.erasures.commands import AllVersions, parse_versions
from stele.cli.erasures.previews import announce_effects
from stele.cli.options.connection import SESSION, Flag, InputArgument, Output, Session, Unverified
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.terminal.confirmation import read_shown
from stele.client import Approval, ApprovalRule, BlockingLedger, NotFound
from stele.client.models import ApprovalRules
from stele.format.errors import InvalidSignedWrite
from stele.format.names import table_name
from stele.format.signed_write import ED25519, Guarded, SignerKey
from stele.format.wording import plural

approval_app = App(name="approval", help="Require several people to approve writes and erasures.")

RULE_COLUMNS = ("operation", "required", "approvers")
REQUEST_COLUMNS = ("id", "op", "table", "key", "by", "missing", "expires")

ExpiresInS = Annotated[int | None, Parameter(help="Seconds until the request expires. By default a week.")]


@approval_app.command(name="key")
def show_key(*, author: Author = AUTHOR, output: Output | None = None) -> None:
    """Show your verifier key, for approval rules.

    Creates the key file if it does not exist.
    """
    (output or Output()).printer().item({"key": author.needed_key("create").verifier_key()})


@approval_app.command(name="rules")
def show_rules(
    ledger: str, table: str, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """Show the approval rules of a table."""
    with session.open() as client:
        found = client.ledger(ledger).approval_rules(table, verify=False if unverified else None)
        _show_rules(session, found)


def _show_rules(session: Session, found: ApprovalRules) -> None:
    _warn_of_expiry(found.rules, found.erase_after_days)
    session.printer().items(found.rules, RULE_COLUMNS)


def _warn_of_expiry(rules: Sequence[ApprovalRule], erase_after_days: int | None) -> None:
    if erase_after_days is not None and any(each.operation == "erase" for each in rules):
        complain(
            f"warning: contents that are unchanged for {plural(erase_after_days, 'day')} are erased without "
            "approvals; stele retention set --erase-after-days never ends that"
        )


@approval_app.command(name="require")
def require_approvals(
    ledger: str,
    table: str,
    /,
    *operations: Guarded,
    approver: Annotated[tuple[str, ...], Parameter(negative="")],
    required: int | None = None,
    session: Session = SESSION,
) -> None:
    """Require approvals for writes, deletes and erasures.

    If a rule exists already, its approvers have to approve the change.

    Parameters
    ----------
    operations
        Those of put, delete and erase that need approvals; by default all.
    approver
        Verifier key of an approver (stele approval key). May be repeated.
    required
        How many of them must sign; by default all.
    """
    required = len(approver) if required is None else required
    chosen = operations or get_args(Guarded)
    if required == len(approver):
        complain(
            "warning: if one of these keys is lost, nobody can meet or change this rule any more: name more "
            "approvers than it requires"
        )
    if _passkeys(approver) >= required:
        complain(
            "warning: passkeys alone can meet this rule, and a compromised node that serves the console can "
            "have them sign any request: to withstand that, require more signatures than it has passkeys"
        )
    _change_rules(session, ledger, table, chosen, [ApprovalRule(each, required, approver) for each in chosen])


def _passkeys(approvers: Sequence[str]) -> int:
    try:
        return sum(SignerKey.parse(each).type != ED25519 for each in approvers)
    except InvalidSignedWrite:
        return 0  # The server names the invalid key.


@approval_app.command(name="unrequire")
def remove_rule(ledger: str, table: str, operation: Guarded, /, *, session: Session = SESSION) -> None:
    """Remove the approval rule of an operation. Its approvers have to approve this."""
    _change_rules(session, ledger, table, [operation], [])


def _change_rules(
    session: Session, ledger: str, table: str, operations: Sequence[str], changed: list[ApprovalRule]
) -> None:
    with session.open() as client:
        reached = client.ledger(ledger)
        present = reached.approval_rules(table_name(table))
        rules = [*(each for each in present.rules if each.operation not in operations), *changed]
        waiting = reached.set_approval_rules(table, rules, since=present.since)
        if waiting is None:
            found = reached.approval_rules(table_name(table))
            if found.rules and found.since == present.since:
                complain(
                    f"nothing changed: the table has these rules since block {found.since}. If they were "
                    "removed after that, this node shows an old state: ask another one"
                )
            _show_rules(session, found)
        else:
            _warn_of_expiry(rules, present.erase_after_days)
            _show_waiting(session, waiting)


@approval_app.command(name="put")
def request_put(
    ledger: str,
    table: str,
    key: str,
    data: InputArgument | None = None,
    /,
    *,
    expires_in_s: ExpiresInS = None,
    session: Session = SESSION,
) -> None:
    """Request approval to write a document. The last required signature writes it.

    Parameters
    ----------
    data
        The document, a JSON object: the text itself, @FILE, or - for standard input.
    """
    document = read_data(data)
    with session.open() as client, hinting_at_key(client, ledger, table, key):
        _show_waiting(
            session, client.ledger(ledger).request_put(table, key, document, expires_in_s=expires_in_s)
        )


@approval_app.command(name="delete")
def request_delete(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    expires_in_s: ExpiresInS = None,
    session: Session = SESSION,
) -> None:
    """Request approval to delete a document."""
    with session.open() as client, hinting_at_key(client, ledger, table, key):
        _show_waiting(session, client.ledger(ledger).request_delete(table, key, expires_in_s=expires_in_s))


@approval_app.command(name="erase")
def request_erasure(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    reason: str,
    versions: str | None = None,
    all_versions: AllVersions = False,
    expires_in_s: ExpiresInS = None,
    session: Session = SESSION,
) -> None:
    """Request approval to erase the content of a document. Names the files that would go.

    Parameters
    ----------
    reason
        Why. It is stored in the journal permanently, readable by everybody.
    versions
        Versions to erase: numbers and ranges, such as 0,3-7. By default all present ones.
    all_versions
        Erase all present versions, as without --versions.
    """
    if all_versions and versions is not None:
        raise UsageError("give either --versions or --all")
    chosen: list[int] | Literal["all"] = "all" if versions is None else parse_versions(versions)
    with session.open() as client, hinting_at_key(client, ledger, table, key):
        reached = client.ledger(ledger)
        announce_effects(reached, table, key, chosen)
        _show_waiting(
            session,
            reached.request_erasure(table, key, chosen, reason=reason, expires_in_s=expires_in_s),
        )


def _show_waiting(session: Session, waiting: Approval) -> None:
    names = ", ".join(
        dict.fromkeys(each.partition("+")[0] for rule in waiting.demanded for each in rule.approvers)
    )
    complain(f"waits for {plural(waiting.missing, 'approval')} from {names}")
    session.printer().item({name: getattr(waiting, name) for name in REQUEST_COLUMNS})


@approval_app.command(name="list")
def list_requests(ledger: str, /, *, session: Session = SESSION) -> None:
    """List pending requests for approval."""
    with session.open() as client:
        found = client.ledger(ledger).approval_list()
    session.printer().items(found.approvals, REQUEST_COLUMNS)
    if found.partial:
        complain("this list omits the requests of others in tables on which you lack the role reader")


@approval_app.command(name="show")
def show_request(
    ledger: str, id: str, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """Show a request for approval in full, or its outcome."""
    try:
        with session.open() as client:
            session.printer(signed=True).item(client.ledger(ledger).approval(id))
    except NotFound:
        show_transaction(ledger, id, unverified=unverified, session=session)


@approval_app.command(name="sign")
def sign_request(
    ledger: str,
    id: str,
    /,
    *,
    yes: Flag = False,
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> int:
    """Approve a request: shows what it changes, and signs it once you have confirmed.

    Parameters
    ----------
    id
        The request's id, or @FILE with the output of stele approval show -o json. Exactly what the file
        shows is then signed, without a question, even if a node shows something else by now.
    yes
        Sign without showing and asking.
    """
    key = author.needed_key()
    shown = _read_shown(id[1:]) if id.startswith("@") else None
    with session.open() as client:
        reached: BlockingLedger = client.ledger(ledger)
        request = shown or reached.approval(id)
        days = _proved_expiry(session, reached, request)
        _warn_of_expiry(request.rules, days)
        if shown is None and not yes and not is_confirmed(session, reached, request, key.name):
            complain("nothing was signed")
            return Exit.ERROR
        session.printer().item(reached.approve(request, key, warn=lambda text: complain(f"warning: {text}")))
        # Until the rule is in force, one administrator can set an expiry, also while the approver reads.
        if (later := _proved_expiry(session, reached, request)) != days:
            _warn_of_expiry(request.rules, later)
    return Exit.OK


def _proved_expiry(session: Session, ledger: BlockingLedger, request: Approval) -> int | None:
    """For a request to change approval rules, the table's verified `erase_after_days`.

    Returns None for other requests, and if the user gave no trust policy or key to verify with.
    """
    if request.op != "rules" or not session.trusts:
        return None
    return ledger.approval_rules(request.table).erase_after_days


def _read_shown(path: str) -> Approval:
    """A request as saved from `stele approval show -o json`. Raises InputError."""
    shown = read_shown(path, Approval, "request", "stele approval show")
    if shown.op == "put" and shown.data is None:
        raise InputError(f"{path} does not show the document")
    return shown


@approval_app.command(name="refuse")
def refuse_request(
    ledger: str, id: str, /, *, reason: str, author: Author = AUTHOR, session: Session = SESSION
) -> None:
    """Refuse a request as one of its approvers, which ends it.

    Parameters
    ----------
    reason
        Why, for the person who made the request.
    """
    key = author.needed_key()
    with session.open() as client:
        reached = client.ledger(ledger)
        refused = reached.approval(id)
        session.printer().item(reached.refuse(refused, key, reason=reason))
        # A compromised node can show one request with the nonce of another.
        subject = refused.op, refused.table_id, refused.key
        pending = [each for each in reached.approvals() if each.id != refused.id]
    if others := [each.id for each in pending if (each.op, each.table_id, each.key) == subject]:
        complain(f"warning: requests with the same operation, table and key still wait: {', '.join(others)}")


@approval_app.command(name="withdraw")
def withdraw_request(ledger: str, id: str, /, *, session: Session = SESSION) -> None:
    """Withdraw your own request, or any request as an administrator of the ledger."""
    with session.open() as client:
        client.ledger(ledger).withdraw(id)
