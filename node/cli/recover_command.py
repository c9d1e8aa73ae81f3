"""`steled recover`: rebuilds a cluster from one stopped node after the majority was lost."""

from __future__ import annotations

import sys
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from consensus.errors import ConsensusError, LogCorrupt
from node.cli.checking import show_progress
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.cli.settings import SOURCES, ConfigFile
from node.config import Config
from node.fatal import REBUILD_ADVICE
from node.restore.log_rebuild import fault_of_log, rebuilt_store
from node.trust.keys.signing_keys import SigningKeyInvalid
from node.upkeep.recovery import NotRecovered, Rebuilt, Recovery, recover
from stele.hardware import HardwareKeyError
from storage.check import fsck
from storage.check.findings import SYNC_MARK_PLACE, Progress
from storage.errors import NotAStore, OwnedByOther, RestoreUnfinished, StorageError, StoreDamaged, StoreInUse

recover_app = App(name="recover", config=SOURCES)


@recover_app.default
def recover_cluster(
    settings: Config,
    *,
    reason: str,
    config: ConfigFile = None,
    add_peers: Annotated[bool, Parameter(negative="")] = False,
    reset_log_key: Annotated[bool, Parameter(negative="")] = False,
    discard_future_entries: Annotated[bool, Parameter(negative="")] = False,
    discard_unapplied_entries: Annotated[bool, Parameter(negative="")] = False,
    rebuild_log: Annotated[bool, Parameter(negative="")] = False,
    unchecked_ledger: Annotated[tuple[str, ...], Parameter(negative="")] = (),
) -> int:
    """Make a new cluster of one stopped node, after a majority was lost permanently.

    The data is that of a surviving node or standby, or of a backup (prefer steled restore). Data of another
    node is verified first. Data that only lost nodes had is lost; the journal and its proofs continue. The
    lost members must never run again, but keep their data until you have repeated the writes that only they
    have. Afterwards, start the node, and add nodes. Nothing expires until you have placed the lost holds
    again, and run stele retention resume. A database that has lost synced writes is accepted with a warning.

    Parameters
    ----------
    reason
        Why this was necessary. It is recorded in the journal permanently.
    add_peers
        If peers names exactly two or four new nodes, they become voters when they start.
    reset_log_key
        If the key that signs for this data is lost: continue with the new key in log_key_file. Clients that
        do not trust this key yet need a new trust policy.
    discard_unapplied_entries
        Discard all log entries that this node has not applied. Only if the node stops at one of them at every
        start: otherwise they may be acknowledged writes. Copy the data directory first.
    discard_future_entries
        If a compromised leader has dated an erasure ahead to end a retention early: discard that log entry,
        and all later ones. The journal records this. Copy the data directory first.
    rebuild_log
        If the Raft log is damaged: verify the journal, and continue it with a new log. Unapplied entries are
        lost from the first unreadable one on. The former database is kept, so this needs room for a copy.
        State maps with damaged files are computed from the journal again.
    unchecked_ledger
        A ledger that is not verified, so that its damage does not keep the others from being recovered. May
        be repeated.
    """
    try:
        with show_progress() as show, rebuilt_store(settings) if rebuild_log else nullcontext() as rebuilt:
            data_dir = settings.data_dir if rebuilt is None else rebuilt.data_dir
            check = partial(_first_fault, data_dir, show, unchecked_ledger)
            done = recover(
                settings,
                reason,
                check,
                add_peers=add_peers,
                reset_log_key=reset_log_key,
                discard_future=discard_future_entries,
                discard_unapplied=discard_unapplied_entries,
                rebuilt=rebuilt,
            )
    except (
        NotRecovered,
        NotAStore,
        OwnedByOther,
        RestoreUnfinished,
        StoreInUse,
        SigningKeyInvalid,
    ) as error:
        return fail(str(error), EXIT_USAGE)
    except (StoreDamaged, LogCorrupt) as error:
        advice = "Keep the data, and recover another node or a backup" if rebuild_log else REBUILD_ADVICE
        return fail(f"{error}. {advice}", EXIT_FAILED)
    except (StorageError, ConsensusError, HardwareKeyError, OSError) as error:
        return fail(str(error), EXIT_FAILED)
    print_recovery(settings.node_id, done, rebuilt, add_peers=add_peers)
    return EXIT_OK


def print_recovery(node_id: str, done: Recovery, rebuilt: Rebuilt | None = None, *, add_peers: bool) -> None:
    """Print the result of a recovery, and what the operator must do next."""
    lost = f"without {', '.join(done.lost)}" if done.lost else "as before"
    grow = f"start it, and {' and '.join(done.joining)}, which join by themselves"
    sys.stdout.write(
        f"{node_id} is now a cluster of its own, {lost}; "
        f"{grow if done.joining else 'start it and add nodes'}\n"
    )
    for ledger, seq in done.shared.items():
        sys.stdout.write(f"{ledger}: the last block shared with the former cluster is {seq}\n")
    if done.shared and done.has_unapplied:
        sys.stdout.write(
            "the log has unapplied entries, so the next blocks can be shared too: compare their hashes\n"
        )
    sys.stderr.write(
        "warning: holds that only the lost nodes had are missing, so expiry waits wherever contents can "
        "expire. Place them again before you erase anything, then run: stele retention resume\n"
    )
    if add_peers and not done.joining:
        sys.stderr.write(
            "warning: --add-peers had no effect: it needs exactly two or four new nodes in peers, and the "
            "first run of the recovery. Start this node, and add the others with stele cluster add\n"
        )
    if done.counters:
        sys.stderr.write(
            f"warning: these columns may repeat the numbers of lost writes: {', '.join(done.counters)}. "
            "Advance each before clients write: ALTER TABLE t ALTER COLUMN c RESTART WITH n, or for a "
            "serial column ALTER SEQUENCE t_c_seq RESTART WITH n, both in the PostgreSQL dialect\n"
        )
    if done.loss:
        sys.stderr.write(
            f"warning: {done.loss}. The new cluster continues without those writes; another node or a "
            "backup may have them\n"
        )
    if rebuilt is not None:
        sys.stderr.write(f"warning: {rebuilt.outcome}. The former database is in {rebuilt.kept}\n")
    elif not done.is_copy:
        sys.stderr.write(
            "warning: the data was neither verified nor repaired. If the node has reported damage, check "
            f"the data before you start it. {REBUILD_ADVICE}\n"
        )
    if done.silent:
        sys.stderr.write(
            f"warning: something accepts connections for {', '.join(done.silent)}, but no node answers. If "
            "that is a node that hangs, and not a proxy, end its process before you start this one\n"
        )
    if done.log_key_reset:
        sys.stdout.write("the log has the new key in log_key_file; give clients a new trust policy\n")
    sys.stderr.write("note: after the start, stele cluster check lists what is left to do\n")


def _first_fault(data_dir: Path, show: Progress, unchecked: tuple[str, ...]) -> str | None:
    report = fsck.check(data_dir, show, fault_of_log, unchecked)
    findings = [each for each in report.findings if each.where != SYNC_MARK_PLACE]
    if not findings:
        return None
    first = findings[0]
    way_out = ", or recover the other ledgers with --unchecked-ledger NAME" if first.is_in_ledger else ""
    return f"{first.where}: {first.what}. Use another backup{way_out}"
