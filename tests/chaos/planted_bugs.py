"""The planted bugs that the laboratory's clients find, and a run with one of them."""

import subprocess
import sys
from pathlib import Path

FOUND_WITHIN_S = 300

# How each bug is provoked, and what it breaks; any of the promises will do.
BUGS = {
    "acknowledge_before_sync": (
        "power loss of all",
        ["an acknowledged write is never lost", "a healed cluster"],
    ),
    "stale_read_from_old_leader": (
        "long_isolations.toml",
        ["a strong read is never stale", "registers are linear"],
    ),
    "skipped_condition_check": ("leadership transfer", ["money is neither", "registers are linear"]),
    "lost_idempotency_record": (
        "kill;isolate;power loss of all",
        ["a write happens once", "a repeated request has the first answer"],
    ),
    "replica_skips_a_block": (
        "leadership transfer",
        ["a healed cluster", "journals are the same", "a node ends"],
    ),
    "checkpoint_over_uncommitted_block": (
        "leadership transfer",
        ["every pair of checkpoints", "a checkpoint is of what is committed", "every checkpoint served"],
    ),
    "task_left_over": ("leadership transfer", ["nothing leaks"]),
    "commit_index_not_capped": (
        "isolate, then kill",
        ["no node is ever contradicted", "an acknowledged write", "a healed cluster", "a node ends"],
    ),
}

SINGLE_KEY_BUGS = {
    "stale_read_from_old_leader": ".register-",
    "skipped_condition_check": ".register-",
    "lost_idempotency_record": ".insert-",
}
"""The bugs that show in the history of one document, with a part of that document's key."""


def run(bug: str, folder: Path, kinds: str, seconds: float) -> list[str]:
    command = [sys.executable, "-m", "tests.chaos.planted_run", bug, str(folder), kinds, str(seconds), "1"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=FOUND_WITHIN_S, check=False)
    assert done.returncode == 0, done.stderr[-4_000:]
    return done.stdout.splitlines()
