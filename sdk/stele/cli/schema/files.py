"""Read a folder of numbered scripts, and check their syntax."""

from __future__ import annotations

import hashlib
import io
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from stele.cli.exits import InputError, UsageError, complain
from stele.cli.shell.script import DIALECTS, Step, check_alone, steps_of
from stele.common.text import NotText, decode, restored
from stele.query.errors import QueryInvalid
from stele.query.postgres import statement as postgres
from stele.query.postgres.definitions import check_syntax
from stele.query.syntax.parser import parse
from stele.query.syntax.tokens import DEFINING, first_word

_numbered = re.compile(r"([0-9]{1,20})(?:[-_ ].*)?\.sql", re.IGNORECASE).fullmatch
_find_undo = re.compile(
    r"^[ \t]*--+ *(migrate: *down|\+(goose|migrate) +down|!downs|// *@undo"
    r"|down( +migration)? *$|create above /)",
    re.IGNORECASE | re.MULTILINE,
).search
"""The comments with which dbmate, goose and similar tools begin the part that undoes a file."""


class Script(NamedTuple):
    """A file. Each of its `units` is one statement, or all from BEGIN up to COMMIT."""

    key: str
    name: str
    sha256: str
    units: list[list[Step]]
    hashes: list[str]
    """Item n is the hash of the first n units."""

    def hash_after(self, count: int) -> str:
        """The hash of all units but the first `count`."""
        return _sha256(json.dumps([_texts(unit) for unit in self.units[count:]]))


def read_folder(folder: Path) -> list[Script]:
    """The scripts in the order of their numbers. Raises InputError and OSError."""
    found: dict[int, Script] = {}
    for path in sorted(folder.iterdir()):
        if path.name.startswith("."):
            continue
        if (named := _numbered(path.name)) is None:
            if path.suffix.lower() == ".sql":
                raise InputError(f"{path}: the name must begin with a whole number, as in 001_accounts.sql")
            if path.name[0].isdecimal() and path.is_dir():
                raise InputError(f"{path} is a folder: move its statements into {path.name}.sql")
            if path.name[0].isdecimal() or path.is_dir():
                complain(f"warning: skipping {path}, which is not a .sql file")
            continue
        if path.stem.lower().endswith((".down", ".undo", ".rollback")):
            raise InputError(f"{path} undoes another file, and would run like any other: remove it")
        if (number := int(named[1])) in found:
            raise InputError(f"{found[number].name} and {path.name} have the same number: renumber the newer")
        try:
            found[number] = _script(number, path)
        except (NotText, InputError) as error:
            raise InputError(f"{path}: {error}") from error
    if not found:
        raise InputError(f"{folder} has no files such as 001_accounts.sql")
    return [found[number] for number in sorted(found)]


def _script(number: int, path: Path) -> Script:
    text = restored(decode(path.read_bytes()))
    if not text.strip():
        raise InputError("the file is empty: write a statement or a comment")
    if undo := _find_undo(text):
        raise InputError(f"the statements after {undo[0].strip()!r} would run too: remove that part")
    units, hashes = [*_units(text)], [""]
    for unit in units:
        hashes.append(_sha256(json.dumps([hashes[-1], _texts(unit)])))
    return Script(str(number), path.name, _sha256(text), units, hashes)


def _texts(unit: list[Step]) -> list[tuple[str, bool]]:
    return [(each.text, each.is_postgres) for each in unit]


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _units(text: str) -> Iterator[list[Step]]:
    transaction: list[Step] = []
    for step in steps_of(io.StringIO(text)):
        word = first_word(step.text)
        try:
            if step.is_command:
                if step.text not in DIALECTS:
                    raise UsageError(f"the only commands in these files are {' and '.join(DIALECTS)}")
            elif word in ("BEGIN", "START", "COMMIT", "ROLLBACK", "ABORT"):
                check_alone(step.text, word)
                if word not in (("COMMIT",) if transaction else ("BEGIN", "START")):
                    raise UsageError(f"unexpected {word}: a transaction has one BEGIN and one COMMIT")
                if transaction:
                    yield transaction
                transaction = [] if transaction else [step]
            elif transaction and word in DEFINING:
                raise UsageError(f"{word} cannot be part of a transaction: move it before BEGIN")
            elif transaction:
                transaction.append(_checked(step))
            else:
                yield [_checked(step)]
        except (QueryInvalid, UsageError) as error:
            raise InputError(f"the statement in line {step.line}: {error}") from error
    if transaction:
        raise InputError(f"the transaction in line {transaction[0].line} has no COMMIT")


def _checked(step: Step) -> Step:
    if not step.is_postgres:
        parse(step.text)
    elif first_word(step.text) in DEFINING:
        check_syntax(step.text)
    else:
        postgres.parse(step.text)
    return step
