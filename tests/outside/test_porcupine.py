"""Porcupine and our checker of linearizability agree, on synthetic histories and on runs of chaos."""

import subprocess
import sys
from collections import Counter
from random import Random

import pytest
from msgspec.structs import replace

from chaos.folder import HISTORY
from chaos.history import Operation, Write, read_history, write_history
from chaos.lab import namespaces
from tests.chaos.planted_bugs import BUGS, SINGLE_KEY_BUGS, run
from tests.outside.porcupine import our_verdicts, verdicts, violations
from tests.outside.programs import program

pytestmark = pytest.mark.extended

REGISTERS = 2_000


def correct_history(rng, key):
    """What clients see of a correct document. Times are so coarse that many are equal.

    A write with an unknown outcome takes effect within its interval, long after it, or never. As in
    the laboratory, a condition names a document that a read has returned; our checker relies on that.
    """
    planned = []
    for client in range(rng.randint(2, 5)):
        ended = 0
        for _ in range(rng.randint(2, 6)):
            began = ended + rng.randint(0, 4)
            ended = began + rng.randint(0, 8)
            is_unknown = rng.random() < 0.15
            at = rng.uniform(began, ended + 30 * is_unknown)
            planned.append((at, is_unknown, {"client": client, "invoked_ns": began, "completed_ns": ended}))
    history, read, data, version = [], [], None, None
    for n, (_, is_unknown, times) in enumerate(sorted(planned, key=lambda each: each[0])):
        kind = rng.choice(["get", "get", "put", "put", "delete"])
        absence = "not-found" if version is None else "gone"
        if kind == "get":
            seen = (
                {"outcome": "unknown"} if is_unknown else {"outcome": "ok", "data": data, "version": version}
            )
            history.append(Operation(kind=kind, ledger="l", table="t", key=key, **times, **seen))
            read += [data] if data and not is_unknown else []
            continue
        write = Write("t", key, {"n": n} if kind == "put" else None)
        over = rng.choice(read[-2:]) if kind == "put" and read and rng.random() < 0.5 else None
        error = absence if kind == "delete" and data is None else ""
        error = "version-mismatch" if over not in (None, data) else error
        if not error and not (is_unknown and rng.random() < 0.5):
            data, version = write.data, 0 if version is None else version + 1
            write = write if is_unknown else replace(write, version=version)
        outcome = "unknown" if is_unknown else "refused" if error else "ok"
        history.append(
            Operation(
                kind=kind, ledger="l", writes=(write,), over=over, outcome=outcome, error=error, **times
            )
        )
    return history


def damaged(rng, history):
    """The history with one false operation, which may still have an explanation."""
    at = rng.randrange(len(history))
    old, other = history[at], rng.choice(history)
    shown = other.writes[0] if other.writes else other
    shift = rng.randint(-20, 20)
    changes = [{"invoked_ns": old.invoked_ns + shift, "completed_ns": old.completed_ns + shift}]
    if old.kind == "get":
        changes += [{"outcome": "ok", "data": shown.data, "version": shown.version}] * 2
    else:
        changes += [{"outcome": "refused" if old.outcome == "ok" else "ok"}]
        changes += [{"over": other.data}] if old.kind == "put" else []
    return [*history[:at], replace(old, **rng.choice(changes)), *history[at + 1 :]]


def history_file(folder, histories):
    write_history(folder / HISTORY, (each for history in histories for each in history))
    return folder / HISTORY


def test_both_accept_correct_histories(tmp_path):
    rng = Random(1)
    file = history_file(tmp_path, (correct_history(rng, f"0.register-{n}") for n in range(REGISTERS)))
    assert violations(file) == set()
    assert len(our_verdicts(file)) == REGISTERS


def test_both_agree_on_damaged_histories(tmp_path):
    rng = Random(2)
    histories = (damaged(rng, correct_history(rng, f"0.register-{n}")) for n in range(3 * REGISTERS))
    file = history_file(tmp_path, histories)
    found, counts = violations(file), Counter(our_verdicts(file).values())
    assert min(counts["linearizable"], counts["not linearizable"]) > REGISTERS / 2
    assert len(found) > counts["not linearizable"]


def put(n, version=None, kind="put", **members):
    write = Write("t", "a", n and {"n": n}, version)
    return {"kind": kind, "writes": (write,), "outcome": "unknown" if version is None else "ok", **members}


def delete(version=None, **members):
    return put(None, version, "delete", **members)


def get(n=None, version=None):
    return {
        "kind": "get",
        "table": "t",
        "key": "a",
        "outcome": "ok",
        "data": n and {"n": n},
        "version": version,
    }


MISMATCH = {"outcome": "refused", "error": "version-mismatch"}
ALLOWED = {
    "an unknown write never happens": [put(1), get(), put(2, 0), get(2, 0)],
    "an unknown write happens late": [put(1), get(), put(2, 0), get(1, 1)],
    "an unknown write is only counted": [put(1), put(2, 1)],
    "an unknown write fails its condition": [put(1, 0), put(2, 1), put(3, over={"n": 1}), get(2, 1)],
    "an unknown delete happens late": [delete(), put(1, 0), get(None, 1)],
    "an unknown write explains a refusal": [put(1, 0), put(2), put(3, over={"n": 1}, **MISMATCH)],
    "a repeat has the first result": [put(1, kind="insert"), put(1, 0, "repeat"), put(1, 0, "repeat")],
}
FORBIDDEN = {
    "an unknown write happens early": [get(1, 0), put(1)],
    "an unknown write happens twice": [put(1), get(1, 0), put(2, 1), get(1, 2)],
    "an unknown write is undone": [put(1), get(1, 0), get()],
    "an unknown write skips its condition": [put(1, 0), put(2, 1), put(3, over={"n": 1}), get(3, 2)],
    "a refused write happens": [put(1, outcome="refused", error="no-leader"), get(1, 0)],
    "a version is skipped": [put(1, 0), put(2, 2)],
    "a read shows an earlier deletion": [put(1, 0), delete(1), put(2, 2), delete(3), get(None, 1)],
    "a true condition is refused": [put(1, 0), put(2, over={"n": 1}, **MISMATCH)],
    "a delete misses the document": [put(1, 0), delete(outcome="refused", error="not-found")],
    "a repeat is refused": [put(1, 0, "insert"), put(1, kind="repeat", **MISMATCH)],
}


@pytest.mark.parametrize("case", ALLOWED | FORBIDDEN)
def test_the_model(case, tmp_path):
    history = [
        Operation(client=0, ledger="l", invoked_ns=2 * at, completed_ns=2 * at + 1, **each)
        for at, each in enumerate((ALLOWED | FORBIDDEN)[case])
    ]
    expected = "linearizable" if case in ALLOWED else "not linearizable"
    assert verdicts(history_file(tmp_path, [history])) == {"a": expected}


@pytest.mark.faults
@pytest.mark.timeout(600)
def test_both_accept_a_genuine_run(tmp_path):
    program("porcupine")
    out = tmp_path / "run"
    options = "--scenario=short", "--seed=1", "--operations=10000", "--disks=folders", "--trial=invoices"
    subprocess.run([sys.executable, "-m", "chaos", "run", *options, f"--out={out}"], check=True)
    assert violations(out / HISTORY) == set()
    assert {each.outcome for each in read_history(out / HISTORY) if each.writes} >= {"ok", "refused"}


@pytest.mark.faults
@pytest.mark.timeout(600)
@pytest.mark.parametrize("bug", ["skipped_condition_check", "lost_idempotency_record"])
def test_both_find_a_planted_bug(bug, tmp_path):
    """These bugs show within seconds. tests/chaos/test_planted_bugs.py compares the checkers on all bugs."""
    program("porcupine")
    if why_not := namespaces.available():
        pytest.skip(f"no network namespaces here: {why_not}")
    found = run(bug, tmp_path / "run", "leadership transfer", 8)
    assert any(line.startswith(tuple(BUGS[bug][1])) for line in found), found
    assert any(SINGLE_KEY_BUGS[bug] in key for key in violations(tmp_path / "run" / HISTORY))
