"""`stele verify`: check the hashes and signatures of a whole journal, in a cluster or an export file."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

from cyclopts import Parameter

from stele.cli.erasures.lists import is_list_file, show_report, verify_list_file
from stele.cli.offline.checks import Demands, check_ledger, verify_receipt_file
from stele.cli.options.connection import (
    SESSION,
    Connection,
    Flag,
    InputArgument,
    KeyText,
    Session,
    read_policy,
)
from stele.cli.options.encryption import IdentityFiles
from stele.cli.process.exits import InputError, UsageError, complain
from stele.cli.proofs.root_counts import root_counts_item
from stele.cli.terminal.progress import TERMINAL
from stele.client import Ledger
from stele.client.bridge import blocking
from stele.client.times import is_future
from stele.client.trust.policy import parse_key
from stele.encryption import Identities
from stele.format.wording import plural
from stele.journal.index_workers import usable_cores
from stele.journal.verifying import OnBlock, VerifiedExport, verify_journal
from stele.report.changes import named_blocks
from stele.verify.errors import Unprovable
from stele.verify.export import ExportReport
from stele.verify.policy import TrustPolicy


def verify(
    what: str | None = None,
    /,
    *,
    file: InputArgument | None = None,
    key: Annotated[KeyText, Parameter(name="--key")] = None,
    ledger: str | None = None,
    checkpoints: str | None = None,
    attachment: Path | None = None,
    timestamp_ca_file: Path | None = None,
    before: str | None = None,
    accept_text_timestamp: Flag = False,
    signer: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    signers_required: int | None = None,
    csv: str | None = None,
    without_contents: Flag = False,
    identity: IdentityFiles = (),
    session: Session = SESSION,
) -> None:
    """Verify a whole journal, or a receipt.

    A journal needs valid hashes, chain, tree, state roots and signatures. A ledger's journal is read from the
    cluster, and must extend what this user has seen of it before. An export (--file) and a receipt are
    verified offline. A receipt is recognized by a dot or a slash in its name, and needs --policy or --key.
    Exit code 6: verification failed; 1: contents are missing, or a file is not a whole export, a receipt or a
    policy.

    Parameters
    ----------
    what
        The ledger to verify, or the file of a receipt or of an erasure list.
    file
        An export to verify instead; .gz is decompressed; - is standard input.
    key
        The verifier key, as --verifier-key. Without a key or policy, a ledger's key is trusted on first use,
        and of an export only the internal consistency is checked.
    ledger
        The ledger that the receipt or export must be of. A policy or key also covers the other ledgers of
        its cluster.
    checkpoints
        The folder or URL of stele checkpoint save. The journal must agree with all checkpoints saved there.
    attachment
        The file that the receipt must prove (see stele attachment receipt).
    timestamp_ca_file
        PEM file of the authority whose timestamps are accepted (see stele receipt timestamp).
    before
        The receipt and the signatures that the policy demands must have existed before this time,
        according to its timestamp. Use it when the keys were stolen at that time.
    accept_text_timestamp
        With --before, accept a timestamp that does not cover these signatures, as those of earlier versions.
        A history that was forged before the theft, and signed after it, then passes.
    signer
        Verifier key of an author or approver who must have signed the receipt's contents. May be repeated.
    signers_required
        How many of them must have signed; by default all.
    csv
        Save the verified rows of a query's receipt in this file, as CSV.
    without_contents
        Accept a journal that lacks contents without a proved erasure, such as an auditor's export. In a
        cluster, contents that your roles do not let you read need no flag.
    """
    demands = Demands(
        ledger=ledger,
        attachment=attachment,
        timestamp_ca_file=timestamp_ca_file,
        before=before,
        accept_text_timestamp=accept_text_timestamp,
        signer=signer,
        signers_required=signers_required,
        csv=csv,
    )
    key = key or session.verifier_key
    if key is not None and session.policy is not None:
        raise UsageError("give either --policy or --key: a policy names the log's key")
    if (what is None) == (file is None):
        raise UsageError("give either a ledger or --file")
    is_receipt = what is not None and ("." in what or "/" in what)
    if ledger is not None and file is None and not is_receipt:
        raise UsageError("--ledger is for receipts and exports")
    if checkpoints is not None and is_receipt:
        raise UsageError("--checkpoints is for ledgers and exports")
    if identity and file is None:
        raise UsageError("--identity is for exports: name the export with --file")
    if signer and not is_receipt:
        raise UsageError("--signer is for receipts; in a journal, all signatures and rules are checked")
    if attachment is not None and not is_receipt:
        raise UsageError("--attachment is for attachment receipts")
    if without_contents and is_receipt:
        raise UsageError("--without-contents is for ledgers and exports")
    if csv is not None and (not is_receipt or is_list_file(str(what))):
        raise UsageError("--csv is for the receipt of a query")
    if timestamp_ca_file is not None and not is_receipt:
        raise UsageError("--timestamp-ca-file is for receipts: the timestamps of a journal are not checked")
    if what is not None and is_receipt:
        policy = policy_of(session, key)
        if policy is None:
            raise UsageError("a receipt is checked against --policy FILE or --key")
        if is_list_file(what):
            if signer or timestamp_ca_file is not None:
                raise UsageError("--signer and --timestamp-ca-file are for receipts, not for erasure lists")
            if attachment is not None:
                raise UsageError("--attachment is for attachment receipts")
            listed = verify_list_file(Path(what), policy)
            check_ledger(listed.ledger, ledger, policy)
            show_report(listed, session)
            return
        verify_receipt_file(what, policy, demands, session.format)
        return
    session = replace(session, verifier_key=key)
    comparison = None
    if checkpoints is not None:
        # Imported here, because it loads the library for object stores.
        from stele.cli.proofs.saved_checkpoints import begin_comparison

        comparison = begin_comparison(checkpoints, what, session)
    on_block = None if comparison is None else comparison.read
    if file is not None:
        policy = policy_of(session, key)
        report = verify_export_file(
            file, policy, key_option="--key", identity=identity, on_block=on_block
        ).report
        check_ledger(report.name, ledger, policy)
        expects_contents = True
    else:
        with session.open(first_use=True) as client:
            session.trusted_key(client, str(what))
            journal = client.ledger(str(what))
            report = verify_journal(journal, observer=TERMINAL, cores=usable_cores(), on_block=on_block)
            expects_contents = bool(report.withheld) and blocking(Ledger._is_reader)(journal)
    coverage = {} if comparison is None else comparison.finish(report, complain)
    warn_of_future_blocks(report.last_at)
    for seq, at in report.corrections:
        complain(f"warning: block {seq} set the time back to {at}, which changes answers as of later times")
    warn_of_early_erasures(report.early_erasures)
    warn_of_unkept_contexts(report.unkept_contexts)
    if _unseen(report) and expects_contents and not without_contents:
        raise InputError(
            f"the contents of {plural(_unseen(report), 'revision')} are missing without a proved erasure, so "
            "they cannot be checked. Verify the ledger, or a whole export of it, with the role reader and "
            "after any import of it is finished. To verify only their hashes, add --without-contents"
        )
    session.printer().item(_report_item(report) | coverage)


def warn_of_withheld(count: int) -> None:
    if count:
        complain(
            f"warning: the contents of {plural(count, 'revision')} are missing without a proved "
            "erasure, so nothing shows that they still exist. To check them, verify the ledger in its "
            "cluster with the role reader, after any import of it is finished"
        )


def warn_of_future_blocks(last_at: str) -> None:
    """Warn if the time of a journal's last block is ahead of this machine's clock."""
    if is_future(last_at):
        complain(f"warning: blocks are dated up to {last_at}, so retentions may have ended early")


def warn_of_weak_proof(connection: Connection) -> None:
    """Warn if a single node can sign all that the connection's policy or key demands."""
    policy = policy_of(connection, connection.verifier_key)
    if policy is not None and policy.trusts_one_of_many():
        complain(
            "warning: one compromised node can forge this proof. Repeat the command with a policy that "
            "demands a majority of the replicas, as from `stele policy make`"
        )


def warn_of_unkept_contexts(count: int) -> None:
    if count:
        complain(
            f"warning: {plural(count, 'context')} had been erased while a hold or retention kept the "
            "transaction; only version 0.2.0 allowed this"
        )


def warn_of_early_erasures(blocks: Sequence[int]) -> None:
    """Warn of `blocks` that erased contents before retention ended, as a later clock correction shows."""
    if blocks:
        complain(
            "warning: by the corrected time, contents were erased before their retention had ended, in "
            f"{named_blocks(blocks)}. Ask the operator why the clocks were ahead"
        )


def except_withheld(result: str, withheld: int) -> str:
    """Append ", except for the contents of N revisions" to `result` if any were withheld.

    Neither people nor scripts then mistake it for the verification of a whole journal.
    """
    return f"{result}, except for the contents of {plural(withheld, 'revision')}" if withheld else result


def _unseen(report: ExportReport) -> int:
    return report.withheld + report.erasures_beyond


def policy_of(connection: Connection, key: str | None) -> TrustPolicy | None:
    """The policy to check a file against; None without a policy or key."""
    if connection.policy is not None:
        return read_policy(connection.policy)
    return None if key is None else TrustPolicy((parse_key(key),))


def verify_export_file(
    file: str,
    trust: TrustPolicy | None,
    *,
    key_option: str = "--verifier-key",
    identity: Sequence[str] = (),
    on_block: OnBlock | None = None,
) -> VerifiedExport:
    """Verify an export file. If `trust` is None, print a warning that suggests the option `key_option`."""
    identities = Identities.read(identity)
    if trust is None:
        complain(
            f"without --policy or {key_option} only internal consistency is checked, which shows damage but "
            "not forgery"
        )
    try:
        return VerifiedExport(
            file, trust, observer=TERMINAL, cores=usable_cores(), identities=identities, on_block=on_block
        )
    except Unprovable as error:
        raise InputError(f"{error}. Export the ledger again, without --from and --to") from error


def _report_item(report: ExportReport) -> dict[str, Any]:
    signed = report.checkpoint is not None
    result = except_withheld("verified" if signed else "consistent in itself", _unseen(report))
    return {
        "result": result if signed else f"{result}; no signature checked",
        "ledger": report.name,
        "ledger_id": report.ledger,
        "blocks": report.blocks,
        "revisions": report.revisions,
        "withheld": _unseen(report),
        "unsigned_releases": report.unsigned_releases,
        "keys": report.keys,
        "seals": report.seals,
        "state_root": None if report.state_root is None else report.state_root.hex(),
        **root_counts_item(report.index_roots),
        "size": report.size,
        "root": None if report.root is None else report.root.hex(),
        "first_at": report.first_at,
        "last_at": report.last_at,
        "signed_by": ", ".join(report.signed_by) or None,
    }
