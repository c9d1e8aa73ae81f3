"""Porcupine's verdicts on a history of `make chaos`, and their comparison with ours."""

import json
import subprocess

from chaos import limits
from chaos.checkers import registers
from chaos.history import read_history
from chaos.workloads.mix import is_register
from tests.outside.programs import program

_OUR_WORDS = {"Ok": "linearizable", "Illegal": "not linearizable", "Unknown": "not decided"}


def verdicts(history, *, plain=False):
    """Porcupine's verdict on each document of a history file, by key.

    With `plain`, its model is that of chaos/checkers/registers.py: it ignores versions and refusals. It
    then checks only the registers, because the search is too slow on documents with more clients.
    """
    options = ["-plain", "-only=.register-"] if plain else []
    command = [program("porcupine") / "porcupine", *options, history]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    found = {name.partition("/")[2]: _OUR_WORDS[each] for name, each in json.loads(done.stdout).items()}
    assert done.returncode == any(each != "linearizable" for each in found.values())
    return found


def our_verdicts(history):
    operations = [
        each
        for each in read_history(history)
        if each.kind in ("get", "put", "delete")
        and is_register(each.writes[0].key if each.writes else each.key)
    ]
    found = registers.search(operations, timeout_s=limits.SEARCH_TIMEOUT_S)
    return {key: each for (_, key), each in found.items()}


def violations(history):
    """The keys that Porcupine's full model finds not linearizable.

    Asserts that both checkers decide, and that they agree on each register under the same model.
    """
    ours, plain, full = our_verdicts(history), verdicts(history, plain=True), verdicts(history)
    assert ours
    assert ours == plain, sorted(ours.items() ^ plain.items())
    assert "not decided" not in {*ours.values(), *full.values()}
    assert all(full[key] == each for key, each in ours.items() if each == "not linearizable")
    return {key for key, each in full.items() if each == "not linearizable"}
