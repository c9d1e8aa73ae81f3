"""stele erasure subject, approve, repeat and export: many erasures at once."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, TypeVar

from cyclopts import Parameter

from stele.cli.data.queries import value_of
from stele.cli.erasures.commands import WAIT_S_DEFAULT, WaitS, erasure_app, wait_for_replicas
from stele.cli.erasures.lists import read_list, show_result, versions_text
from stele.cli.erasures.previews import effect_lines, plan_lines, show_preview, show_warnings, summary
from stele.cli.options.connection import SESSION, Flag, Output, Session, read_policy
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.options.time_options import span_of
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.proofs.verification import policy_of
from stele.cli.series.erasures import erase_in_periods
from stele.cli.series.option import OfSeries, Periods, hinting_at_series
from stele.cli.terminal.confirmation import is_agreed
from stele.cli.terminal.progress import TERMINAL
from stele.client import (
    BlockingLedger,
    Conflict,
    ErasureIncomplete,
    ErasurePlan,
    Invalid,
    PlanApproval,
    PlannedDocument,
)
from stele.client.erasure.lost_holds import LostHold
from stele.client.erasure.plans import PlanOutdated
from stele.client.erasure.subjects import to_approve
from stele.common.drafts import one_writer
from stele.common.files import check_writable, is_special, write_private, write_whole
from stele.common.outputs import check_output
from stele.format.wording import plural

T = TypeVar("T")

ROUNDS_MAX = 3
"""How often one command plans an erasure, at most, if the subject's documents keep changing."""

Texts = Annotated[tuple[str, ...], Parameter(negative="")]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Steps:
    """Options to preview, approve, confirm and wait for the erasure of many documents."""

    preview: Flag = False
    """Only show what would be erased and kept."""

    plan_file: Path | None = None
    """Write the plan of what would be erased to this file, for stele erasure approve."""

    approval: Annotated[tuple[Path, ...], Parameter(negative="")] = ()
    """A file from stele erasure approve. May be repeated."""

    yes: Flag = False
    """Erase without asking."""

    wait: bool = True
    """Wait until every node has removed the erased contents from its disk."""

    wait_s: WaitS = None
    """Timeout for --wait, in seconds. By default, it gives up when the nodes make no progress."""


STEPS = Steps()


@erasure_app.command(name="subject")
def erase_subject(
    ledger: str,
    /,
    *,
    reason: str,
    prefix: str | None = None,
    where: str | None = None,
    parameter: Texts = (),
    table: Texts = (),
    list_file: Path | None = None,
    shared_contexts: Flag = False,
    keep_newer: Flag = False,
    keep_other_keys: Flag = False,
    everything: Flag = False,
    series: OfSeries = False,
    steps: Steps = STEPS,
    session: Session = SESSION,
) -> int:
    """Erase all documents of a subject, permanently, and write a proved list of them.

    Includes deleted documents, dropped tables, attachments and contexts. Shows a preview and asks once.
    Repeat an interrupted command to finish it. Exit code 8: some contents are kept; 3: nothing matches;
    5: not every node finished in time; 4: a restore has lost a hold that kept some, and nothing was erased.

    Parameters
    ----------
    reason
        Why. It is stored in the journal permanently, readable by everybody.
    prefix
        Select the documents whose keys begin with this.
    where
        Select the documents of which any revision meets this PartiQL condition, such as 'patient = ?'.
    parameter
        The value of a question mark, in order. Valid JSON is taken as such, anything else as text.
    table
        A table to search, by name or id. May be repeated; by default all.
    list_file
        The list to write, or to extend. FILE.pending has the selected keys until all are erased. With
        --series, a folder for the lists of the periods.
    shared_contexts
        Also erase the contexts of transactions that wrote other contents, which stay, unless a hold or
        retention keeps those.
    keep_newer
        Keep the versions after the last one that meets --where, as of a document that was reassigned.
    keep_other_keys
        Accept that rows keep contents under a primary key that they may have had.
    everything
        Accept an empty prefix, or a condition that is true without its fields, or of a whole large table.
    """
    if prefix is None and where is None:
        raise UsageError("give --prefix or --where")
    if list_file is None and not steps.preview:
        raise UsageError("give --list-file for the proved list, which a restore will need; or --preview")
    if series and (steps.plan_file or steps.approval):
        raise UsageError("a plan and its approvals belong to one ledger: name a period instead of --series")

    def erase(name: str, list_file: Path | None, output: Output) -> int:
        reached = client.ledger(name)
        pending = None if list_file is None else list_file.with_name(f"{list_file.name}.pending")

        def plan(resume: ErasurePlan | None) -> ErasurePlan:
            try:
                return reached.plan_erasure(
                    reason=reason,
                    prefix=prefix,
                    where=where,
                    parameters=[*map(value_of, parameter)],
                    tables=table,
                    shared_contexts=shared_contexts,
                    everything=everything,
                    keep_newer=keep_newer,
                    keep_other_keys=keep_other_keys,
                    resume=resume,
                )
            except PlanOutdated as error:
                error.args = (
                    f"{error}. If {list_file} exists, give it to stele erasure repeat. Then run this command "
                    "with another --list-file, which searches again. Erased versions no longer match: "
                    f"stele erasure export lists them, and {pending} has the keys to check",
                )
                raise
            except Conflict as error:
                if error.problem is None and resume is not None:
                    error.args = (f"{error}: finish the erasure in {pending}, or give another --list-file",)
                raise

        resumed = _read(pending, ErasurePlan.decode) if pending is not None and pending.exists() else None
        first = plan(resumed)
        if not first.documents and (list_file is None or not list_file.exists()):
            show_warnings(first)
            complain("no document matches: nothing was erased")
            return Exit.NOT_FOUND
        return _carry_out(reached, first, plan, _Files(list_file, pending), steps, output)

    with _locked_list(list_file, steps), session.open() as client:
        if series:
            periods = Periods(client, ledger)
            if list_file is not None and not steps.preview and not list_file.exists():
                list_file.mkdir()
            return erase_in_periods(periods, erase, list_file, session)
        with hinting_at_series(client, ledger):
            return erase(ledger, list_file, session)


@erasure_app.command(name="repeat")
def repeat_erasures(
    ledger: str,
    /,
    *lists: Path,
    list_policy: Annotated[tuple[Path, ...], Parameter(negative="")] = (),
    list_file: Path | None = None,
    steps: Steps = STEPS,
    session: Session = SESSION,
) -> int:
    """After a restore, erase again what erasure lists prove to have been erased.

    Versions that the ledger lacks, or whose numbers it has reused for other contents, are left out. Exit code
    6: a list is forged or needs another policy, and nothing was erased; 8: some contents are kept; 4: the
    erasures are repeated, but a list has holds that the ledger lacks.

    Parameters
    ----------
    lists
        Files from stele erasure subject or stele erasure export.
    list_policy
        The trust policy of the cluster that made the lists; by default --policy or --verifier-key. Repeat it
        for lists from before and after a key rotation or a recovery.
    list_file
        A new list to write, of the erasures in this ledger.
    """
    policy = [read_policy(each) for each in list_policy] or policy_of(session, session.verifier_key)
    if not lists or policy is None:
        raise UsageError("give at least one list, and --list-policy, --policy or --verifier-key to verify it")
    texts = [read_list(each) for each in lists]
    with _locked_list(list_file, steps), session.open() as client:
        reached = client.ledger(ledger)

        def plan(_: ErasurePlan | None) -> ErasurePlan:
            return reached.plan_repeat(texts, trust=policy, names=[str(each) for each in lists])

        first = plan(None)
        code = _carry_out(reached, first, plan, _Files(list_file, None), steps, session)
    if lost := sum(isinstance(each, LostHold) for each in first.warnings):
        complain(
            f"the ledger lacks {plural(lost, 'hold')} of the lists: see the warnings, before you resume an "
            "erasure or expiry"
        )
    return Exit.REFUSED if lost and code == Exit.OK and not steps.preview else code


def _locked_list(list_file: Path | None, steps: Steps) -> AbstractContextManager[None]:
    """Lock the erasure list file, so that concurrent commands do not overwrite each other's entries."""
    return nullcontext() if list_file is None or steps.preview else one_writer(list_file)


@dataclass(frozen=True)
class _Files:
    """The paths of the erasure list (`result`), and of the plan that a rerun resumes (`pending`)."""

    result: Path | None
    pending: Path | None


def _carry_out(
    ledger: BlockingLedger,
    plan: ErasurePlan,
    plan_again: Callable[[ErasurePlan], ErasurePlan],
    files: _Files,
    steps: Steps,
    output: Output,
) -> int:
    if steps.plan_file is not None:
        check_output(steps.plan_file, "an erasure plan")
        _write(steps.plan_file, plan.encode())
    if steps.preview:
        show_preview(plan, output)
        return Exit.OK
    if files.result is not None and (is_special(files.result) or not files.result.parent.is_dir()):
        raise UsageError(f"--list-file {files.result} must be a file in a folder that exists")
    if files.result is not None:
        check_writable(files.result)
    approvals = [_read(each, PlanApproval.decode) for each in steps.approval]
    earlier = read_list(files.result) if files.result is not None and files.result.exists() else None
    if not _is_confirmed(plan, steps):
        complain("nothing was erased")
        return Exit.ERROR
    for rounds_left in reversed(range(ROUNDS_MAX)):
        if files.pending is not None:
            _write(files.pending, plan.encode())
        try:
            result = ledger.erase_subject(
                plan, approvals=approvals, extend=earlier, wait_s=None, observer=TERMINAL
            )
        except ErasureIncomplete as error:
            result = error.result
            complain(f"contents that the preview lacked stay in {plural(len(result.missed), 'document')}")
        except Conflict as error:
            if error.problem is None and error.__cause__ is None and earlier is not None:
                error.args = (f"{error}. Keep {files.result} under another name, and repeat this command",)
            raise
        earlier = result.proof
        if files.result is not None:
            _write(files.result, result.proof, private=False)
        if not (result.missed and rounds_left and _is_confirmed(plan := plan_again(plan), steps)):
            break
    if files.pending is not None and not result.kept:
        files.pending.unlink()
    if steps.wait:
        if steps.wait_s is None and result.erased:
            late = "all is committed; repeat this to wait again: not every replica finished"
            wait_for_replicas(ledger, max(each.seq for each in result.erased), None, late)
        ledger.wait_until_cleared(result, wait_s=WAIT_S_DEFAULT if steps.wait_s is None else steps.wait_s)
    show_result(result.erased, result.kept, result.rules, output)
    complain(
        f"proved {plural(len(result.erased), 'erasure')}" + (f" in {files.result}" if files.result else "")
    )
    if plan.keep_newer and (newer := sum(bool(each.unmatched) for each in plan.documents)):
        complain(f"kept the newer versions of {plural(newer, 'document')}, which no longer match")
    if result.kept:
        complain(f"contents of {plural(len(result.kept), 'document')} are kept: repeat this command later")
    if any(each.by == "shared" for each in result.kept):
        complain("a context stays while a hold or retention keeps contents of its block")
        if plan.contexts and not plan.selection.shared_contexts:
            complain("--shared-contexts erases the other contexts of blocks with contents that stay")
    return Exit.KEPT if result.kept else Exit.OK


def _is_confirmed(plan: ErasurePlan, steps: Steps) -> bool:
    show_warnings(plan)
    if steps.yes or not plan.erasable:
        return True
    return is_agreed(
        plan_lines(plan),
        f"{summary(plan)}. Erase them permanently?",
        otherwise="read the output of --preview, and give --yes",
    )


@erasure_app.command(name="approve")
def approve_plan(
    plan_file: Path,
    /,
    *,
    approval_file: Path,
    yes: Flag = False,
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> int:
    """Sign all erasures of a plan that need your approval: shows them, and asks once.

    The signatures cannot be withdrawn, and expire with the plan. Passkeys cannot sign plans.

    Parameters
    ----------
    plan_file
        The --plan-file written by `stele erasure subject` or `stele erasure repeat`.
    approval_file
        The file to write the signatures to. Pass it as --approval to the command that made the plan.
    yes
        Sign without showing and asking.
    """
    check_output(approval_file, "a plan's approval")
    key, plan = author.needed_key(), _read(plan_file, ErasurePlan.decode)
    documents = to_approve(plan, key)
    count = plural(len(documents), "document")
    question = f"Approve erasing {count} of {plan.ledger} until {plan.expires}, as {key.name}?"
    with session.open() as client:
        reached = client.ledger(plan.ledger)
        lines = _approval_lines(reached, documents)
        if not yes and not is_agreed(lines, question, otherwise="read the plan, and give --yes"):
            complain("nothing was signed")
            return Exit.ERROR
        approval = reached.approve_plan(plan, key)
    _write(approval_file, approval.encode())
    session.printer().item(
        {"documents": len(documents), "signatures": len(approval.parts), "expires": plan.expires}
    )
    return Exit.OK


@erasure_app.command(name="export")
def export_erasures(
    ledger: str,
    /,
    *,
    list_file: Path,
    since: str | None = None,
    from_seq: int = 0,
    to_seq: int | None = None,
    without_expiries: Flag = False,
    session: Session = SESSION,
) -> None:
    """Write a proved list of a ledger's erasures, for stele erasure repeat after a restore.

    Parameters
    ----------
    list_file
        The list to write, or to extend.
    since
        Only erasures after the start of this time, such as that of the oldest backup.
    from_seq
        Only erasures from this block on.
    to_seq
        Only erasures before this block.
    without_expiries
        Add no expiries: a restored ledger expires those documents again. A second file, with the list's name
        and .position, lets the next run search only newer blocks.
    """
    after = None if since is None else span_of("--since", since).first
    position_file = Path(f"{list_file}.position")
    with one_writer(list_file), session.open() as client:
        earlier = read_list(list_file) if list_file.exists() else None
        position = position_file.read_bytes() if without_expiries and position_file.is_file() else None
        result = client.ledger(ledger).erasure_list(
            from_seq=from_seq,
            to_seq=to_seq,
            since=after,
            extend=earlier,
            expiries=not without_expiries,
            position=position,
        )
        _write(list_file, result.proof, private=False)
        if without_expiries and not is_special(list_file):
            _write(position_file, result.position, private=False)
    session.printer().item({"ledger": ledger, "erasures": len(result.erased), "file": str(list_file)})


def _approval_lines(ledger: BlockingLedger, documents: Sequence[PlannedDocument]) -> Iterator[str]:
    for each in documents:
        # The versions as they are signed. The ranges in a plan file may be too long to expand.
        versions = tuple(one for part in each.parts for one in part)
        yield f"{each.table}  {each.key}  versions {versions_text(versions)}  for: {each.reason}"
        yield from (f"  {line}" for line in effect_lines(ledger, *each.place, versions))


def _read(path: Path, decode: Callable[[bytes], T]) -> T:
    try:
        return decode(read_list(path))
    except Invalid as error:
        raise InputError(f"{path}: {error}") from error


def _write(path: Path, text: bytes, *, private: bool = True) -> None:
    try:
        (write_private if private else write_whole)(path, text)
    except OSError as error:
        raise InputError(f"cannot write {path}: {error.strerror}") from error
