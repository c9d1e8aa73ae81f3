"""Several cores give the verdict and the first error of one, and leave no process behind."""

import random
import subprocess
import sys

import pytest

from stele.common.errors import InputError
from stele.journal import index_workers
from stele.journal.verifying import VerifiedExport
from stele.verify.chain import Chain
from stele.verify.errors import VerificationError
from tests.verify.test_index_roots import Books, act

FORGED = {"root": "ab" * 32}


@pytest.fixture
def children(monkeypatch):
    """The processes that verifiers start, which they do after little work."""
    started, popen = [], subprocess.Popen

    def recorded(*arguments, **options):
        started.append(popen(*arguments, **options))
        return started[-1]

    monkeypatch.setattr(subprocess, "Popen", recorded)
    monkeypatch.setattr(index_workers, "BACKLOG_ENTRIES_MAX", 5)
    yield started
    assert all(each.returncode is not None for each in started)


def export(path, *, forged_at=(), damaged=False, wrong_seal_at=None):
    books = Books()
    books.index()
    books.index()
    for number in range(8):
        books.put(f"k{number}", f"k{number // 2}", "other", amount=number)
        books.seal(**(FORGED if number in forged_at else {}))
        if number == wrong_seal_at:
            books.journal.seal(state_root=bytes(32))
    path.write_bytes(b"\n".join(books.journal.export()[: -1 if damaged else None]))
    return path


def verdict(path, cores):
    try:
        return VerifiedExport(path, None, cores=cores).report
    except VerificationError as error:
        return type(error), str(error)


@pytest.mark.system
@pytest.mark.parametrize(
    ("forged_at", "damaged"), [((), False), ((), True), ((7,), False), ((2, 5), False), ((4,), True)]
)
def test_the_first_error_is_that_of_one_core(tmp_path, children, forged_at, damaged):
    path = export(tmp_path / "export", forged_at=forged_at, damaged=damaged)
    expected = verdict(path, 1)
    assert not children
    assert isinstance(expected, tuple) == (damaged or bool(forged_at))
    assert verdict(path, 3) == expected
    assert len(children) == 2


@pytest.mark.system
@pytest.mark.parametrize(("wrong_seal_at", "first"), [(1, "state root"), (5, "root of index")])
def test_a_deferred_seal_and_a_worker_fail_in_order(tmp_path, children, wrong_seal_at, first):
    path = export(tmp_path / "export", forged_at=(3,), wrong_seal_at=wrong_seal_at)
    assert first in verdict(path, 1)[1]
    assert verdict(path, 3) == verdict(path, 1)
    assert children


@pytest.mark.system
def test_small_journals_start_no_process(tmp_path, children, monkeypatch):
    monkeypatch.setattr(index_workers, "BACKLOG_ENTRIES_MAX", 20_000)
    for seed in range(10):
        books, chosen = Books(), random.Random(seed)
        books.index()
        for _ in range(60):
            act(books, chosen)
        books.put("last")
        books.seal(**(FORGED if seed % 2 else {}))
        (path := tmp_path / "export").write_bytes(b"\n".join(books.journal.export()))
        assert verdict(path, 2) == verdict(path, 1)
    assert not children


@pytest.mark.parametrize(("name", "value"), [("frozen", True), ("executable", ""), ("executable", "missing")])
def test_a_program_without_python_does_the_work_itself(tmp_path, children, monkeypatch, name, value):
    path = export(tmp_path / "export", forged_at=(6,))
    monkeypatch.setattr(sys, name, str(tmp_path / value) if value == "missing" else value, raising=False)
    if name == "executable":
        monkeypatch.setattr(sys, "prefix", str(tmp_path))
        monkeypatch.setattr(sys, "base_exec_prefix", str(tmp_path))
    assert verdict(path, 2) == verdict(path, 1)
    assert not children


def interrupt(child):
    raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("event", "error"), [(interrupt, KeyboardInterrupt), (lambda child: child.kill(), InputError)]
)
def test_an_interruption_gives_no_verdict(tmp_path, children, monkeypatch, event, error):
    append = Chain.append

    def disturbed(self, line):
        for child in children:
            event(child)
        append(self, line)

    path = export(tmp_path / "export")
    monkeypatch.setattr(Chain, "append", disturbed)
    with pytest.raises(error):
        verdict(path, 2)
    assert len(children) == 1
