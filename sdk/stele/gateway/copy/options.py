"""The options of COPY, with PostgreSQL's checks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from stele.gateway.errors import INVALID_VALUE, NOT_SUPPORTED, SYNTAX_ERROR, Refusal, unsupported

Argument = str | int | tuple[str, ...] | None
"""The value of a COPY option. A tuple lists column names, and `()` means `*`."""

BINARY_SIGNATURE = b"PGCOPY\n\xff\r\n\0"

_FORCING = ("force_quote", "force_not_null", "force_null")
_SWITCHES: dict[Argument, str] = {None: "on", 1: "on", "true": "on", 0: "off", "false": "off"}
_ESCAPE_CHARACTERS = "\\.abcdefghijklmnopqrstuvwxyz0123456789"


class Options(NamedTuple):
    """The options of a COPY. `header` is on, off or match. `forced` has each FORCE_* option's columns."""

    format: str
    delimiter: str
    null: str
    header: str
    quote: str
    escape: str
    forced: Mapping[str, tuple[str, ...]]

    def places(self, option: str, names: Sequence[str]) -> list[int]:
        """The indexes in `names` of the columns that a FORCE_* option applies to. Raises Refusal."""
        if self.forced.get(option) == ():
            return [*range(len(names))]
        for name in self.forced.get(option, ()):
            if name not in names:
                raise Refusal("42P10", f'{option.upper()} column "{name}" not referenced by COPY')
        return [names.index(name) for name in self.forced.get(option, ())]


def options_of(pairs: Sequence[tuple[str, Argument]], *, is_from: bool) -> Options:
    """Validate the options of a COPY, and fill in the defaults. Raises Refusal."""
    given: dict[str, str] = {}
    forced: dict[str, tuple[str, ...]] = {}
    for name, argument in pairs:
        if name in given or name in forced:
            raise Refusal(SYNTAX_ERROR, "conflicting or redundant options")
        if name not in _FORCING:
            given[name] = _text(name, argument)
        elif isinstance(argument, tuple) and (argument or name == "force_quote"):
            forced[name] = argument
        else:
            raise Refusal(INVALID_VALUE, f'argument to option "{name}" must be a list of column names')
    format_, quote = given.get("format", "text"), given.get("quote", '"')
    delimiter = given.get("delimiter", "," if format_ == "csv" else "\t")
    null = given.get("null", "" if format_ == "csv" else "\\N")
    found = Options(
        format_, delimiter, null, given.get("header", "off"), quote, given.get("escape", quote), forced
    )
    _check(found, [*given, *forced], is_from=is_from)
    return found


def _text(name: str, argument: Argument) -> str:
    if name in ("header", "freeze"):
        word = argument.lower() if isinstance(argument, str) else argument
        if (found := _SWITCHES.get(word, word)) in ("on", "off") or (name, found) == ("header", "match"):
            return str(found)
        raise Refusal(SYNTAX_ERROR, f"{name} requires a Boolean value")
    if name not in ("format", "delimiter", "null", "quote", "escape", "encoding"):
        raise Refusal(SYNTAX_ERROR, f'option "{name}" not recognized')
    if argument is None or isinstance(argument, tuple):
        raise Refusal(SYNTAX_ERROR, f"{name} requires a parameter")
    text = str(argument)
    if name == "format" and text not in ("text", "csv", "binary"):
        raise Refusal(INVALID_VALUE, f'COPY format "{text}" not recognized')
    if name == "encoding" and "".join(filter(str.isalnum, text.lower())) not in ("utf8", "unicode"):
        raise unsupported("an encoding other than UTF8")
    return text


def _check(options: Options, given: Sequence[str], *, is_from: bool) -> None:
    format_, delimiter, null, header, quote, escape, forced = options
    is_csv = format_ == "csv"
    if format_ == "binary" and ("delimiter" in given or "null" in given):
        raise Refusal(SYNTAX_ERROR, "cannot specify DELIMITER or NULL in BINARY mode")
    for name, text in (("delimiter", delimiter), ("quote", quote), ("escape", escape)):
        if len(text.encode()) != 1:
            raise Refusal(NOT_SUPPORTED, f"COPY {name} must be a single one-byte character")
    if {"\r", "\n"} & {delimiter, quote, escape, *null}:
        raise Refusal(INVALID_VALUE, "the options of COPY cannot use newline or carriage return")
    if delimiter in (quote if is_csv else _ESCAPE_CHARACTERS):
        raise Refusal(INVALID_VALUE, f'COPY delimiter cannot be "{delimiter}"')
    if header != "off" and format_ == "binary":
        raise Refusal(NOT_SUPPORTED, "cannot specify HEADER in BINARY mode")
    if header == "match" and not is_from:
        raise Refusal(NOT_SUPPORTED, 'cannot use "match" with HEADER in COPY TO')
    for name in given:
        if name in ("quote", "escape", *_FORCING) and not is_csv:
            raise Refusal(NOT_SUPPORTED, f"COPY {name} is available only in CSV mode")
        if name in forced and is_from == (name == "force_quote"):
            raise Refusal(NOT_SUPPORTED, f"{name} is available only in COPY {'TO' if is_from else 'FROM'}")
    if delimiter in null or (is_csv and quote in null):
        raise Refusal(NOT_SUPPORTED, "COPY delimiter and quote must not appear in the NULL specification")
