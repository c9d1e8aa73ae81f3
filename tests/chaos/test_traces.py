"""The search for erased content finds values in every form in which a node stores them."""

import base64
from contextlib import closing

import pytest

from chaos.checkers.replicas import check_erased
from chaos.checkers.traces import files_with, search_bytes, search_files
from storage.database.engine import Engine

NAMES = [b"Erika Mustermann, patient %05d." % number for number in range(3_000)]
ABSENT = b"Erika Mustermann, patient 99999."


def write(engine, rows):
    batch = engine.batch()
    for key, value in rows:
        batch.put(key, value)
    engine.write(batch, sync=True)


@pytest.mark.parametrize("place", ["key", "value"])
@pytest.mark.parametrize("form", ["log", "lz4", "zstd"])
def test_it_finds_what_a_plain_search_misses(tmp_path, form, place):
    with closing(Engine(tmp_path)) as engine:
        write(engine, [(each, b"") if place == "key" else (each[-6:], each) for each in NAMES])
        if form == "lz4":
            engine.flush()
        elif form == "zstd":
            engine.rewrite([(b"\0", b"\xff")])
        plain = b"".join(each.read_bytes() for each in tmp_path.iterdir())
        missed = [each for each in NAMES if each not in plain][::50]
        assert missed
        assert search_files(tmp_path, [*missed, ABSENT]).keys() == set(missed)


def test_it_finds_overwritten_rows_until_their_file_is_rewritten(tmp_path):
    with closing(Engine(tmp_path)) as engine:
        for value in (b"".join(NAMES), NAMES[0]):
            write(engine, [(b"key", value)])
            engine.flush()
        assert files_with(tmp_path, NAMES[7])
        engine.rewrite([(b"\0", b"\xff")])
        assert search_files(tmp_path, NAMES[:9]).keys() == {NAMES[0]}


@pytest.mark.parametrize("offset", range(3))
@pytest.mark.parametrize("length", [30, 31, 32])
def test_it_finds_base64_at_every_alignment(offset, length):
    what = NAMES[0][:length]
    assert search_bytes(base64.b64encode(b"\xff" * offset + what + b"\xff"), [what, ABSENT]) == {what}


def test_a_chaos_run_fails_with_the_secret_or_without_the_control(tmp_path):
    for name, text in {"n0": "control", "n1": "control secret", "n2": ""}.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(text)
    found = check_erased({each.name: each for each in tmp_path.iterdir()}, "secret", "control")
    assert sorted(each.what.split()[0] for each in found) == ["n1", "n2"]
