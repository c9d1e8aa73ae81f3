"""The statements about the session and its transactions, which the gateway answers itself."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial

from stele.client.queries.postgres import Statement
from stele.gateway.binary import OIDS
from stele.gateway.catalogue import Column
from stele.gateway.cursors import free_transaction
from stele.gateway.errors import Refusal, unsupported
from stele.gateway.functions import selection_of
from stele.gateway.prepared import Batch, Row
from stele.gateway.session import Command, Session
from stele.gateway.settings import ISOLATION_LEVELS, spelling
from stele.gateway.table_locks import lock_tables
from stele.gateway.transactions import IN_TRANSACTION, NO_TRANSACTION
from stele.gateway.words import Words
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.token_reader import DRIZZLE_SCHEMA

_first_word = re.compile(r"[A-Za-z]+\b").match
_PHRASES = {
    "time zone": "TimeZone",
    "transaction isolation level": "transaction_isolation",
    "session authorization": "session_authorization",
}
_SET_PHRASES = {"time zone": "TimeZone", "names": "client_encoding", "schema": "search_path"}


def command_of(statement: str) -> Command | None:
    """Parse a statement that the gateway answers itself; None for any other. Raises Refusal."""
    first = found[0].lower() if (found := _first_word(statement)) else ""
    if first == "select":
        return selection_of(statement)
    if first == "create" and (command := _known_schema(statement)):
        return command
    if first not in _PARSERS:
        return None
    words = Words(statement)
    words.expect(first)
    command = _PARSERS[first](words)
    words.end()
    return command


def _doing(
    tag: str, act: Callable[[Session], object] | None = None, *, ends_failure: bool = False
) -> Command:
    async def run(session: Session, _: Row) -> Batch:
        if act is not None:
            act(session)
        return Batch(tag=tag)

    return Command(run, ends_failure=ends_failure)


def _modes(words: Words, prefix: str = "") -> dict[str, str]:
    modes = {}
    while not words.is_at_end:
        mode = words.expect("isolation level", "read only", "read write", "deferrable", "not deferrable")
        if mode == "isolation level":
            modes[prefix + "transaction_isolation"] = words.expect(*ISOLATION_LEVELS)
        else:
            name = "transaction_read_only" if mode.startswith("read") else "transaction_deferrable"
            modes[prefix + name] = "on" if mode in ("read only", "deferrable") else "off"
        words.accept(",")
    return modes


def _begin(tag: str, words: Words) -> Command:
    if tag == "BEGIN":
        words.accept("work", "transaction")
    else:
        words.expect("transaction")
    modes = _modes(words)

    def begin(session: Session) -> None:
        if session.transactions.in_block:
            session.notify("WARNING", IN_TRANSACTION, "there is already a transaction in progress")
        session.transactions.begin()
        session.transactions.set_modes(modes)

    return _doing(tag, begin)


def _end(tag: str, words: Words) -> Command:
    if words.accept("prepared"):
        raise unsupported(f"{tag} PREPARED")
    words.accept("work", "transaction")
    if tag == "ROLLBACK" and words.accept("to"):
        words.accept("savepoint")
        return _rollback_to(words.name())
    chain = words.accept("and chain", "and no chain") == "and chain"

    async def run(session: Session, _: Row) -> Batch:
        if chain:
            session.transactions.check_in_block(f"{tag} AND CHAIN")
        elif not session.transactions.in_block:
            session.notify("WARNING", NO_TRANSACTION, "there is no transaction in progress")
        parts = session.transactions.committed
        has_committed = await session.transactions.end(commit=tag == "COMMIT", chain=chain)
        if not has_committed:
            parts.check_rolled_back()
        return Batch(tag="COMMIT" if has_committed else "ROLLBACK")

    return Command(run, ends_failure=True)


def _rollback_to(name: str) -> Command:
    async def run(session: Session, _: Row) -> Batch:
        await session.transactions.roll_back_to(name)
        return Batch(tag="ROLLBACK")

    return Command(run, ends_failure=True)


def _savepoint(words: Words) -> Command:
    name = words.name()
    return _doing("SAVEPOINT", lambda session: session.transactions.save(name))


def _release(words: Words) -> Command:
    words.accept("savepoint")
    name = words.name()
    return _doing("RELEASE", lambda session: session.transactions.release(name))


def _setting(words: Words) -> str:
    if phrase := words.accept(*_PHRASES):
        return _PHRASES[phrase]
    parts = [words.name()]
    while words.accept("."):
        parts.append(words.name())
    return spelling(".".join(parts))


def _set(words: Words) -> Command:
    if phrase := words.accept("session characteristics as transaction", "transaction"):
        if words.accept("snapshot"):
            raise unsupported("SET TRANSACTION SNAPSHOT")
        modes = _modes(words, "" if phrase == "transaction" else "default_")
        return _doing("SET", lambda session: session.transactions.set_modes(modes))
    if words.accept("session authorization default"):
        return _doing("SET")
    if words.accept("constraints"):
        return _set_constraints(words)
    is_local = words.accept("session", "local") == "local"
    if words.accept("role"):
        return _set_role(words)
    if phrase := words.accept("authorization", "session authorization"):
        raise unsupported(f"SET {phrase.upper()}")
    if alias := words.accept(*_SET_PHRASES):
        name = _SET_PHRASES[alias]
    else:
        name = _setting(words)
        words.expect("to", "=")
    items: list[str] = []
    if alias == "time zone" and words.accept("interval"):
        items.append(f"INTERVAL '{words.take('text')}'")
        words.accept("hour to minute", "hour")
    elif not (words.accept("default") or (alias and words.accept("local"))):
        while not items or words.accept(","):
            item = words.accept("-", "+") + words.take("name", "quoted", "text", "number")
            items.append(quote_ident(item) if name == "search_path" else item)
    text = ", ".join(items) if items else None
    return _doing("SET", lambda session: session.transactions.set(name, text, is_local=is_local))


def _set_constraints(words: Words) -> Command:
    """The leader runs it. It is no write, but a savepoint must undo it."""
    names: list[str] = []
    if not words.accept("all"):
        while not names or words.accept(","):
            words.accept("public .")
            names.append(quote_ident(words.name()))
    text = f"SET CONSTRAINTS {', '.join(names) or 'ALL'} {words.expect('immediate', 'deferred')}"

    async def run(session: Session, _: Row) -> Batch:
        session.transactions.check_takes_statements()
        await free_transaction(session)
        await session.transactions.write(Statement(text))
        return Batch(tag="SET CONSTRAINTS")

    return Command(run)


def _set_role(words: Words) -> Command:
    """Accept the session's own role, which Flyway sets again after each migration, as a no-op."""
    is_default = bool(words.accept("to", "=") and words.accept("default"))
    role = "none" if is_default else words.take("name", "quoted", "text")

    def check(session: Session) -> None:
        if role not in ("none", session.user):
            raise unsupported("SET ROLE to another role")

    return _doing("SET", check)


def _reset(words: Words) -> Command:
    if words.accept("all"):
        return _doing("RESET", lambda session: session.settings.reset_all())
    if words.accept("role", "session authorization"):
        return _doing("RESET")
    name = _setting(words)
    return _doing("RESET", lambda session: session.transactions.set(name, None))


def _show(words: Words) -> Command:
    name = "" if words.accept("all") else _setting(words)
    names = [name] if name else ["name", "setting", "description"]
    columns = tuple([Column(each, "text", OIDS["text"]) for each in names])

    async def run(session: Session, _: Row) -> Batch:
        if name:
            return Batch(columns, [[session.settings.show(name)]], "SHOW")
        return Batch(columns, [[*each, ""] for each in session.settings.values.current.items()], "SHOW")

    return Command(run, columns)


def _discard(words: Words) -> Command:
    what = words.expect("all", "plans", "sequences", "temporary", "temp")
    if what == "sequences":
        return _doing("DISCARD SEQUENCES", lambda session: session.statements.numbers.clear())
    if what != "all":
        return _doing(f"DISCARD {what.upper().removesuffix('ORARY')}")

    async def run(session: Session, _: Row) -> Batch:
        if session.transactions.in_block or session.transactions.has_begun:
            raise Refusal(IN_TRANSACTION, "DISCARD ALL cannot run inside a transaction block")
        session.settings.reset_all()
        session.statements.numbers.clear()
        await session.locks.release_all()
        session.registry.close_statements()
        await session.registry.close_portals()
        await session.transactions.end(commit=True)
        return Batch(tag="DISCARD ALL")

    return Command(run)


def _deallocate(words: Words) -> Command:
    words.accept("prepare")
    if words.accept("all"):
        return _doing("DEALLOCATE ALL", lambda session: session.registry.close_statements())
    name = words.name()

    def deallocate(session: Session) -> None:
        session.registry.statement(name)
        session.registry.close_statement(name)

    return _doing("DEALLOCATE", deallocate)


def _close(words: Words) -> Command:
    name = None if words.accept("all") else words.name()

    async def run(session: Session, _: Row) -> Batch:
        if name is None:
            await session.registry.close_portals()
            return Batch(tag="CLOSE CURSOR ALL")
        session.registry.portal(name)
        await session.registry.close_portal(name)
        return Batch(tag="CLOSE CURSOR")

    return Command(run)


def _known_schema(statement: str) -> Command | None:
    """Accept the `CREATE SCHEMA IF NOT EXISTS` that migration tools send first, as a no-op."""
    notices = {
        "public": 'schema "public" already exists, skipping',
        DRIZZLE_SCHEMA: "there is only the schema public, which will hold Drizzle's list of migrations",
    }
    words = Words(statement)
    notice = notices.get(words.name()) if words.accept("create schema if not exists") else None
    if notice is None or not words.is_at_end:
        return None
    return _doing("CREATE SCHEMA", lambda session: session.notify("NOTICE", "42P06", notice))


def _unlisten(words: Words) -> Command:
    if not words.accept("*"):
        words.name()
    return _doing("UNLISTEN")


_PARSERS: dict[str, Callable[[Words], Command]] = {
    "begin": partial(_begin, "BEGIN"),
    "start": partial(_begin, "START TRANSACTION"),
    "commit": partial(_end, "COMMIT"),
    "end": partial(_end, "COMMIT"),
    "rollback": partial(_end, "ROLLBACK"),
    "abort": partial(_end, "ROLLBACK"),
    "savepoint": _savepoint,
    "release": _release,
    "set": _set,
    "reset": _reset,
    "show": _show,
    "discard": _discard,
    "deallocate": _deallocate,
    "close": _close,
    "unlisten": _unlisten,
    "lock": lock_tables,
}
