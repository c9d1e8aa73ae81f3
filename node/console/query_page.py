"""The page with the query editor."""

from __future__ import annotations

import re
import secrets
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from time import perf_counter
from typing import Any

import msgspec
from aiohttp import web

from node import limits
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import Query
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.as_of import AsOf, parse_as_of
from node.console.csv_files import query_csv
from node.console.own_api import OwnApi, Refused, address
from node.console.pages import FORM, HTML, ROOT, check_own_form, page, render
from node.console.query_result import named_columns, result_table
from node.console.sign_in import read_form
from node.problems import Problem
from stele.format.expiring_key import expiring_key
from stele.query.syntax.tokens import DEFINING, first_word, may_change

CONSOLE_FORM_DAYS = 7
"""How long a page of the editor can send a write."""

_SENT_BEFORE = "This form was sent before, so nothing was written again."
_NO_QUERY = {"title": "Only a query can be downloaded", "detail": "This statement writes; it was not run."}
_NO_SECONDS = {"title": "The time limit is not valid", "detail": "Give a number of seconds, such as 300."}
_SECONDS = re.compile(r"[0-9]{1,9}(\.[0-9]{1,9})?")
_FORM_ID = re.compile("expires-[0-9-]{11}[0-9a-f]{32}")

ROUTES = Routes("console", ROOT)


class StatementQuery(Query, kw_only=True, frozen=True):
    statement: str = ""


@ROUTES("GET", "/ledgers/{ledger}/query", "A page.", permission="public", content=HTML)
@page
async def show_query(call: Call, query: StatementQuery, api: OwnApi) -> web.Response:
    """Show the query editor, without running a statement."""
    return await _show(await _surroundings(call, api), query.statement)


@ROUTES(
    "POST",
    "/ledgers/{ledger}/query",
    "A page.",
    permission="public",
    content=HTML,
    body=FORM,
    body_size_bytes_max=3 * limits.QUERY_SIZE_BYTES_MAX,
    of_system_ledger=True,
)
@page
async def run_query(call: Call, api: OwnApi, bodies: Bodies) -> web.Response:
    """Run or explain a statement, and show the rows or send them as CSV."""
    check_own_form(call)
    # Refuse unknown senders before their form is read, which may be large.
    surroundings = await _surroundings(call, api)
    form = await read_form(call, bodies)
    statement = form.get("statement", "").replace("\r\n", "\n")  # Browsers send each line break as CR LF.
    parameters = form.get("parameters", "").strip()
    (ledger,) = call.names
    typed = form.get("as_of", "").strip()
    seconds = form.get("timeout_s", "").strip()
    # The form keeps its id until a run succeeds, because a failed run may have been committed.
    form_id = form.get("form_id", "")
    show = partial(_show, surroundings, statement, parameters, typed, seconds, form_id=form_id)
    if seconds and not _SECONDS.fullmatch(seconds):
        return await show(refused=_NO_SECONDS)
    timeout_s = float(seconds) if seconds else None
    if "csv" in form and may_change(statement):
        return await show(refused=_NO_QUERY)
    try:
        as_of = parse_as_of(typed, datetime.now(UTC))
    except Problem as problem:
        return await show(refused={"title": "As of is not valid", "detail": problem.detail})
    started_s = perf_counter()
    try:
        given = msgspec.json.decode(f"[{parameters}]", type=list[msgspec.Raw])  # Floats would be rounded.
        asked = f"EXPLAIN {statement}" if "explain" in form else statement
        body = msgspec.json.encode({"statement": asked, "parameters": given})
        # A second press of Run can land on the page that shows the result of the first.
        if form.get("written") == _digest(form_id, body) and "again" not in form:
            return await show(written=body)
        target = address("ledgers", ledger, "query", as_of=as_of.at, as_of_seq=as_of.seq, timeout_s=timeout_s)
        key = _idempotency_key(form_id, asked, body)
        named = await named_columns(call, api, asked, as_of)  # The sign-in may expire during the statement.
        answered, is_repeat = await api.run_statement(call, target, body, timeout_s, key)
    except (msgspec.DecodeError, RecursionError) as error:
        failed: Any = {"title": "The parameters are not valid JSON values", "detail": str(error), "slug": ""}
        return await show(refused=failed)
    except (Refused, Problem) as refused:
        if refused.slug == "unauthenticated":
            raise
        if isinstance(refused, Problem) or refused.status >= 500:
            return await show(refused=_interrupted(refused, asked, _idempotency_key(form_id, asked, body)))
        is_spent = refused.slug in ("idempotency-key-expired", "already-committed")
        return await show(refused=refused, form_id="" if is_spent else form_id)
    took_ms = (perf_counter() - started_s) * 1000
    if "csv" in form:
        return await query_csv(ledger, answered, named)
    answer = await on_thread(partial(result_table, answered, named))
    answer["warnings"] += [_SENT_BEFORE] if is_repeat else []
    is_read = first_word(asked) != "EXPLAIN" and not may_change(asked)
    written = body if may_change(asked) else None
    return await show(
        answer=answer, as_of=as_of, took_ms=took_ms, is_read=is_read, form_id="", written=written
    )


def _interrupted(error: Refused | Problem, statement: str, key: str | None) -> dict[str, str]:
    """The message for a statement that the cluster could not answer. `key` is its idempotency key."""
    is_known = error.slug == "no-leader" or not may_change(statement)
    title = "This run failed, and wrote nothing" if is_known else "It is unknown whether this was written"
    again = "Run it again from this page, unchanged: it is written only once." if key else ""
    return {"title": title, "detail": f"{error.detail}\n{again}"}


def _digest(form_id: str, body: bytes) -> str:
    return sha256(form_id.encode() + body).hexdigest()[:32]


def _idempotency_key(form_id: str, statement: str, body: bytes) -> str | None:
    """The key with which a double click or a reload writes once. Definitions take no key.

    The journal keeps the key but not the form's id, so that the key reveals nothing of an erased value.
    """
    if not (_FORM_ID.fullmatch(form_id) and may_change(statement)) or first_word(statement) in DEFINING:
        return None
    return f"{form_id.rpartition('-')[0]}-{_digest(form_id, body)}"


async def _surroundings(call: Call, api: OwnApi) -> dict[str, Any]:
    """Fetch the query page's template variables. Call it before the query, as the sign-in may expire."""
    (ledger,) = call.names
    reader = await api.get(call, "access", "whoami")
    consistency = None
    try:
        tables = await api.get(call, "ledgers", ledger, "tables")
    except Refused as refused:
        if refused.status != 503:
            raise
        consistency = "snapshot"  # Without a leader, the editor must still keep its statement.
        tables = await api.get(call, "ledgers", ledger, "tables", consistency=consistency)
    return {
        "reader": reader,
        "ledger": ledger,
        "described": await api.get(call, "ledgers", ledger, consistency=consistency),
        "tables": [each["name"] for each in tables["tables"] if each["state"] == "active"],
    }


async def _show(
    surroundings: dict[str, Any],
    statement: str,
    parameters: str = "",
    typed: str = "",
    seconds: str = "",
    *,
    answer: Any = None,
    as_of: AsOf | None = None,
    refused: Any = None,
    took_ms: float = 0.0,
    is_read: bool = False,
    form_id: str = "",
    written: bytes | None = None,
) -> web.Response:
    """Render the editor. `written` is the request of a write that the page must not repeat unasked."""
    form_id = form_id or expiring_key(secrets.token_hex(16), CONSOLE_FORM_DAYS)
    rendering = partial(
        render,
        "query.html",
        **surroundings,
        statement=statement,
        parameters=parameters,
        typed=typed,
        seconds=seconds,
        as_of=as_of,
        answer=answer,
        refused=refused,
        took_ms=took_ms,
        is_read=is_read,
        form_id=form_id,
        written=_digest(form_id, written) if written else "",
    )
    return await on_thread(rendering)
