"""Answers a SELECT that only calls session functions, such as `SELECT version()`, or `stele_receipt`.

Drivers send such queries when they connect, and migration tools to take advisory locks.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from stele.gateway.binary import OIDS
from stele.gateway.catalogue import Column
from stele.gateway.errors import NOT_SUPPORTED, Refusal
from stele.gateway.prepared import Batch, Row
from stele.gateway.search_path import current_schema
from stele.gateway.session import Command, Session
from stele.gateway.settings import boolean
from stele.gateway.words import Words
from stele.query.execute.run import RunContext
from stele.query.postgres import text_forms
from stele.query.postgres.session import SESSION_FUNCTIONS
from stele.query.postgres.sqlstates import Failed
from stele.query.postgres.text_hash import hashtext
from stele.query.postgres.types import Type
from stele.wire.locks import Lock

_VOID_OID = 2278
_FIRST_CALL_LENGTH_MAX = 4_096
_KEYWORDS = ("current_catalog", "current_role", "current_schema", "current_user", "session_user", "user")
_OF_LOCKS = {
    f"pg_{verb}{mode}": "void" if verb.startswith("advisory") and "unlock" not in verb else "bool"
    for verb in (
        "advisory_lock",
        "advisory_xact_lock",
        "try_advisory_lock",
        "try_advisory_xact_lock",
        "advisory_unlock",
    )
    for mode in ("", "_shared")
}
"""The functions that take a lock's key, which is one int8 or two int4, and their result types."""
_FUNCTIONS: dict[str, tuple[str, tuple[str, ...], int]] = {
    # name: result type, argument types, number of required arguments
    **dict.fromkeys((*_KEYWORDS, "current_database"), ("name", (), 0)),
    **{name: (result, ("int4", "int4"), 1) for name, result in _OF_LOCKS.items()},
    "current_setting": ("text", ("text", "bool"), 1),
    "pg_advisory_unlock_all": ("void", (), 0),
    "pg_backend_pid": ("int4", (), 0),
    "set_config": ("text", ("text", "text", "bool"), 3),
    "stele_receipt": ("text", ("text", "text", "int8"), 2),
    "version": ("text", (), 0),
}
_CASTS = {
    **dict.fromkeys(("text", "varchar"), "text"),
    **dict.fromkeys(("int2", "smallint"), "int2"),
    **dict.fromkeys(("int4", "int", "integer"), "int4"),
    **dict.fromkeys(("int8", "bigint"), "int8"),
    "uuid": "uuid",
}
_may_call = re.compile(rf"\b(?:{'|'.join(_FUNCTIONS)})\b", re.IGNORECASE).search


class _Argument(NamedTuple):
    """A text, None for null, or a parameter's index; and its casts and calls of hashtext, in order."""

    value: str | int | None
    casts: tuple[str, ...] = ()


class _Call(NamedTuple):
    function: str
    arguments: list[_Argument]
    column: Column


def selection_of(statement: str) -> Command | None:
    """Parse a SELECT that only calls this module's functions; None for any other. Raises Refusal."""
    if not _may_call(statement, 0, _FIRST_CALL_LENGTH_MAX):
        return None
    words = Words(statement)
    words.expect("select")
    calls: list[_Call] = []
    try:
        while not calls or words.accept(","):
            calls.append(_call(words))
        words.end()
    except Refusal:
        if words.has("stele_receipt ("):
            raise Refusal(
                NOT_SUPPORTED,
                "stele_receipt(table, key [, version]) takes only constants or parameters, and no FROM; "
                "they may be cast to text, uuid or an integer type",
            ) from None
        return None
    types = {
        argument.value: OIDS[argument.casts[0] if argument.casts else type_name]
        for each in calls
        for argument, type_name in zip(each.arguments, _types_of(each), strict=False)
        if isinstance(argument.value, int)
    }
    if sorted(types) != [*range(len(types))]:
        raise Refusal("42P18", "could not determine data type of a parameter")
    columns = tuple([each.column for each in calls])

    async def run(session: Session, parameters: Row) -> Batch:
        row = []
        for call in calls:
            arguments = [_text_of(each, parameters) for each in call.arguments]
            row.append(await _result(session, call.function, arguments))
        return Batch(columns, [row], "SELECT 1")

    return Command(run, columns, tuple([oid for _, oid in sorted(types.items())]))


def _types_of(call: _Call) -> tuple[str, ...]:
    is_one_key = call.function in _OF_LOCKS and len(call.arguments) == 1
    return ("int8",) if is_one_key else _FUNCTIONS[call.function][1]


def _call(words: Words) -> _Call:
    words.accept("pg_catalog .")
    function = words.expect(*_FUNCTIONS)
    result, types, required = _FUNCTIONS[function]
    arguments: list[_Argument] = []
    read = _cast_argument if function == "stele_receipt" or function in _OF_LOCKS else _argument
    if function not in _KEYWORDS or (function == "current_schema" and words.next.value == "("):
        words.expect("(")
        while len(arguments) < required or (len(arguments) < len(types) and words.next.value == ","):
            if arguments:
                words.expect(",")
            arguments.append(read(words, types[len(arguments)]))
        words.expect(")")
    name = words.name() if words.accept("as") or words.next.kind == "quoted" else function
    return _Call(function, arguments, Column(name, result, OIDS.get(result, _VOID_OID)))


def _argument(words: Words, type_name: str) -> _Argument:
    argument: str | int | None
    if words.next.word.startswith("$"):
        argument = int(words.take("operator")[1:]) - 1
    elif words.accept("null"):
        argument = None
    else:
        argument = (type_name == "bool" and words.accept("true", "false")) or words.take("text", "number")
    if type_name == "text":
        words.accept(":: text", ":: varchar")
    return _Argument(argument)


def _cast_argument(words: Words, type_name: str) -> _Argument:
    """Parse an argument as drivers write it, such as `-7`, `'…'::uuid` or JDBC's `('7'::int8)`."""
    if words.accept("hashtext (", "pg_catalog . hashtext ("):
        value, casts = _cast_argument(words, "text")
        casts += ("text", "hashtext")
        words.expect(")")
    elif opening := words.accept("(", "cast ("):
        value, casts = _cast_argument(words, type_name)
        if opening != "(":
            words.expect("as")
            casts += (_CASTS[words.expect(*_CASTS)],)
        words.expect(")")
    else:
        value, casts = ("-" + words.take("number"), ()) if words.accept("-") else _argument(words, type_name)
    while words.accept("::"):
        casts += (_CASTS[words.expect(*_CASTS)],)
    return _Argument(value, casts)


def _text_of(argument: _Argument, parameters: Row) -> str | None:
    """The argument's text after its casts, which give a UUID or an integer its stored spelling."""
    text = parameters[argument.value] if isinstance(argument.value, int) else argument.value
    try:
        for name in argument.casts:
            convert = hashtext if name == "hashtext" else text_forms.reader(Type(name))
            text = None if text is None else str(convert(text))
    except Failed as error:
        raise Refusal(error.sqlstate, str(error)) from None
    return text


async def _result(session: Session, function: str, arguments: list[str | None]) -> str | None:
    match function, arguments:
        case "set_config", [str(name), text, is_local]:
            session.transactions.set(name, text, is_local=_is_true(is_local or "f"))
            return session.settings.show(name)
        case "set_config", _:
            raise Refusal("22004", "SET requires parameter name")
        case _ if None in arguments:
            return None
        case "current_setting", [str(name), str(may_lack)] if _is_true(may_lack):
            return session.settings.find(name)
        case "current_setting", [str(name), *_]:
            return session.settings.show(name)
        case "stele_receipt", [str(table), str(key)]:
            return await session.receipt(table, key, None)
        case "stele_receipt", [str(table), str(key), str(version)]:
            if not re.fullmatch("[0-9]{1,18}", version):
                raise Refusal("22P02", f'invalid version of a document: "{version}"')
            return await session.receipt(table, key, int(version))
        case "current_schema", _:
            return current_schema(session.settings["search_path"])
        case _ if function in _OF_LOCKS:
            return await _locked(session, function, arguments)
        case "pg_advisory_unlock_all", _:
            await session.locks.release_all()
            return ""
        case "pg_backend_pid", _:
            return str(session.process_id)
    return SESSION_FUNCTIONS[function](RunContext(user=session.user, ledger=session.database))


async def _locked(session: Session, function: str, keys: list[str | None]) -> str:
    """Take or release an advisory lock."""
    casts = ("int8",) if len(keys) == 1 else ("int4",)
    key = ",".join([str(_text_of(_Argument(each, casts), ())) for each in keys])
    lock = Lock(key, function.endswith("_shared"))
    if "unlock" in function:
        if not (is_done := await session.locks.release(lock)):
            mode = "ShareLock" if lock.shared else "ExclusiveLock"
            session.notify("WARNING", "01000", f"you don't own a lock of type {mode}")
        return "t" if is_done else "f"
    waits, is_of_transaction = "_try_" not in function, "_xact_" in function
    is_done = await session.lock(lock, waits=waits, is_of_transaction=is_of_transaction)
    return "" if waits else "t" if is_done else "f"


def _is_true(text: str) -> bool:
    if (value := boolean(text)) is None:
        raise Refusal("22P02", f'invalid input syntax for type boolean: "{text}"')
    return value == "on"
