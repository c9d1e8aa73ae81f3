"""Read a folder of numbered scripts, and check their syntax."""

from __future__ import annotations

import hashlib
import io
import json
import re
from collections.abc import Iterator
from itertools import accumulate
from pathlib import Path
from typing import NamedTuple

from stele.client.queries.script import DIALECTS, Step, check_alone, steps_of
from stele.common.errors import InputError, UsageError
from stele.common.text import NotText, decode, restored
from stele.query.errors import QueryInvalid
from stele.query.postgres import statement as postgres
from stele.query.postgres.definitions import check_syntax
from stele.query.syntax.other_databases import IN_PARTS, instead_of
from stele.query.syntax.parser import parse
from stele.query.syntax.tokens import DEFINING, first_word

_POSITION = re.compile(r"\A(?:line ([0-9]+), column ([0-9]+): )?")
_numbered = re.compile(r"([0-9]{1,20})(?:[-_ ].*)?\.sql", re.IGNORECASE).fullmatch
_find_undo = re.compile(
    r"^[ \t]*--+ *(migrate: *down|\+(goose|migrate) +down|!downs|// *@undo"
    r"|down( +migration)? *$|create above /)",
    re.IGNORECASE | re.MULTILINE,
).search
"""The comments with which dbmate, goose and similar tools begin the part that undoes a file."""


class _StepInFile(Step):
    """A statement taken verbatim from a file. `column` is where it starts in its first line."""

    column = 1


class Script(NamedTuple):
    """A parsed SQL script. Each of its `units` is one statement, or one BEGIN ... COMMIT block."""

    key: str
    name: str
    sha256: str
    units: list[list[Step]]
    hashes: list[str]
    """Item n is the hash of the file's first n statements. A BEGIN ... COMMIT block counts as one."""

    def hash_after(self, count: int) -> str:
        """The hash of the statements after the first `count`. A BEGIN ... COMMIT block counts as one."""
        return _sha256(json.dumps([_texts(unit) for unit in self.units[count:]]))


def read_folder(folder: Path) -> list[Script]:
    """The scripts in the order of their numbers. Raises InputError and OSError."""
    found: dict[int, Script] = {}
    others: dict[int, Path] = {}
    for path in sorted(folder.iterdir()):
        if path.name.startswith("."):
            continue
        if (named := _numbered(path.name)) is None:
            if path.suffix.lower() == ".sql":
                raise InputError(
                    f"{path}: the name must begin with a whole number, followed by '_', '-', a space or "
                    "'.sql', as in 001_accounts.sql"
                )
            if path.name[0].isdecimal() and path.is_dir():
                raise InputError(f"{path} is a folder: move its statements into {path.name}.sql")
            if digits := re.match(r"\d+", path.name):
                others[int(digits[0])] = path
            continue
        if path.stem.lower().endswith((".down", ".undo", ".rollback")):
            raise InputError(f"{path} undoes another file, and would run like any other: remove it")
        if (number := int(named[1])) in found:
            raise InputError(
                f"{found[number].name} and {path.name} have the same number, {number}, because only the "
                "leading digits count: renumber the newer"
            )
        try:
            found[number] = _script(number, path)
        except (NotText, InputError) as error:
            raise InputError(f"{path}: {error}") from error
    if skipped := others.keys() - found.keys():  # Beside its script, such a file is a note or a backup.
        raise InputError(
            f"{others[min(skipped)]} has a number, but would not run: end its name with .sql, or remove it"
        )
    if not found:
        raise InputError(f"{folder} has no files such as 001_accounts.sql")
    return [found[number] for number in sorted(found)]


def placed(message: str, step: Step, at: int = 0) -> str:
    """Begin a message with its position in the file, instead of its position in the statement.

    `at` is the offset of an error in PostgreSQL's dialect, whose messages have no position.
    """
    if step.is_postgres and at:
        message = str(QueryInvalid(message, step.text, at))

    def position(found: re.Match[str]) -> str:
        if not found[0] or not isinstance(step, _StepInFile):
            return f"line {step.line}: "
        line, column = int(found[1]), int(found[2])
        return f"line {step.line + line - 1}, column {column + (step.column - 1 if line == 1 else 0)}: "

    return _POSITION.sub(position, message, count=1)


def _script(number: int, path: Path) -> Script:
    text = restored(decode(path.read_bytes()))
    if not text.strip():
        raise InputError("the file is empty: write a statement or a comment")
    if undo := _find_undo(text):
        raise InputError(f"the statements after {undo[0].strip()!r} would run too: remove that part")
    units, hashes = [*_units(text)], [""]
    for unit in units:
        hashes.append(hash_with(hashes[-1], unit))
    return Script(str(number), path.name, _sha256(text), units, hashes)


def hash_with(earlier_hash: str, unit: list[Step]) -> str:
    """Extend a file's running hash by `unit`, its next statement or BEGIN ... COMMIT block."""
    return _sha256(json.dumps([earlier_hash, _texts(unit)]))


def _texts(unit: list[Step]) -> list[tuple[str, bool]]:
    return [(each.text, each.is_postgres) for each in unit]


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _steps_with_columns(text: str) -> Iterator[Step]:
    line_starts, end = [0, *accumulate(map(len, io.StringIO(text)))], 0
    for step in steps_of(io.StringIO(text)):
        line_start = line_starts[step.line - 1]
        start = text.find(step.text, max(line_start, end))
        end = start + len(step.text)
        in_file = _StepInFile(*step)
        in_file.column = start - line_start + 1
        yield in_file


def _units(text: str) -> Iterator[list[Step]]:
    transaction: list[Step] = []
    for step in _steps_with_columns(text):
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
            elif transaction:
                transaction.append(_checked(step))
            else:
                yield [_checked(step)]
        except UsageError as error:
            raise InputError(placed(str(error), step)) from error
        except QueryInvalid as error:
            raise InputError(_syntax_message(error, step)) from error
    if transaction:
        raise InputError(f"the transaction in line {transaction[0].line} has no COMMIT")


def _syntax_message(error: QueryInvalid, step: Step) -> str:
    message = placed(str(error), step, error.at).replace(IN_PARTS, "")
    # A hint is better advice: PostgreSQL's ADD … DEFAULT, for example, works only on an empty table.
    if step.is_postgres or instead_of(step.text) is not None:
        return message
    try:
        _checked(step._replace(is_postgres=True))
    except QueryInvalid:
        return message
    return f"{message}. If the statement is in PostgreSQL's dialect, put the line {DIALECTS[1]} before it"


def _checked(step: Step) -> Step:
    if not step.is_postgres:
        parse(step.text)
    elif first_word(step.text) in DEFINING:
        check_syntax(step.text)
    else:
        postgres.parse(step.text)
    return step
