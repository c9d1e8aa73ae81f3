"""A payments service: the books over HTTP."""

import argparse
import os
from decimal import Decimal
from pathlib import Path
from typing import Annotated

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

import books
from stele.client import (
    Client,
    ConditionFailed,
    Conflict,
    Invalid,
    Ledger,
    NotFound,
    OutcomeUnknown,
    ServerFailed,
    SteleError,
    TransactionEnded,
    TrustPolicy,
    Unavailable,
)

PAGE_SIZE_MAX = 1_000
NAME = "[A-Za-z0-9][A-Za-z0-9_.-]{0,63}"
LEDGER = web.AppKey("ledger", Ledger)

Name = Annotated[str, msgspec.Meta(pattern=rf"^{NAME}\Z")]


class Account(msgspec.Struct, forbid_unknown_fields=True):
    external: bool = False


class Payment(msgspec.Struct, forbid_unknown_fields=True):
    payer: Name
    payee: Name
    # A text, because most JSON libraries pass a number through a float.
    amount: Annotated[str, msgspec.Meta(pattern=r"^[0-9]{1,36}(\.[0-9]{1,2})?\Z")]


class Page(msgspec.Struct, forbid_unknown_fields=True):
    after: Annotated[int, msgspec.Meta(ge=0, lt=2**53)] = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_SIZE_MAX)] = 100


routes = web.RouteTableDef()


@routes.put("/accounts/{name}")
async def open_account(request: web.Request) -> web.Response:
    name = name_in(request)
    account = msgspec.json.decode(await request.read() or b"{}", type=Account)
    is_new = await books.open_account(request.app[LEDGER], name, external=account.external)
    return respond({"account": name}, 201 if is_new else 200)


@routes.get("/accounts/{name}")
async def show_account(request: web.Request) -> web.Response:
    return respond((await request.app[LEDGER].get("accounts", name_in(request))).data)


@routes.get("/accounts/{name}/statement")
async def show_statement(request: web.Request) -> web.Response:
    page = msgspec.convert(dict(request.query), Page, strict=False)
    postings = await books.statement(
        request.app[LEDGER], name_in(request), after=page.after, limit=page.limit
    )
    following = postings[-1]["number"] if len(postings) == page.limit else None
    return respond({"postings": postings, "next": following})


@routes.put("/payments/{name}")
async def pay(request: web.Request) -> web.Response:
    reference = name_in(request)
    payment = msgspec.json.decode(await request.read(), type=Payment)
    amount = Decimal(payment.amount)
    is_new = await books.transfer(request.app[LEDGER], reference, payment.payer, payment.payee, amount)
    return respond({"reference": reference}, 201 if is_new else 200)


@routes.get("/payments/{name}/receipt")
async def show_receipt(request: web.Request) -> web.Response:
    receipt = await books.receipt(request.app[LEDGER], name_in(request))
    return web.Response(body=receipt, content_type="application/json")


def name_in(request: web.Request) -> str:
    name: str = msgspec.convert(request.match_info["name"], Name)
    return name


def respond(body: object, status: int = 200) -> web.Response:
    """A JSON response, with each Decimal as a text."""
    return web.Response(body=msgspec.json.encode(body), status=status, content_type="application/json")


@web.middleware
async def errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        return respond({"error": str(error)}, 400)
    except books.Refused as error:
        return respond({"error": str(error)}, 409 if isinstance(error, books.AlreadyUsed) else 422)
    except SteleError as error:
        return response_to(error)


def response_to(error: SteleError) -> web.Response:
    """A status below 500 promises that the request has booked nothing."""
    if error.may_have_happened or isinstance(error, OutcomeUnknown):
        # The payment's reference makes a repeat safe.
        return respond({"error": "the outcome is unknown; repeat the request unchanged"}, 503)
    if isinstance(error, (Unavailable, ConditionFailed, TransactionEnded, ServerFailed)):
        return respond({"error": f"{error}; repeat the request"}, 503)
    for kind, status in ((NotFound, 404), (Conflict, 409), (Invalid, 422)):
        if isinstance(error, kind):
            return respond({"error": str(error)}, status)
    raise error


async def create_app(ledger: Ledger) -> web.Application:
    app = web.Application(middlewares=[errors])
    app[LEDGER] = ledger
    app.add_routes(routes)
    return app


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ledger", help="the name of an existing ledger")
    parser.add_argument("--policy", type=Path, required=True, help="a file from `stele policy make`")
    parser.add_argument("--endpoints", default="http://127.0.0.1:7400", help="URLs of nodes, with commas")
    parser.add_argument("--only-these", action="store_true", help="use no other addresses, as behind a proxy")
    parser.add_argument("--port", type=int, default=8080)
    parser.add_argument("--token-file", type=Path, default=os.environ.get("STELE_TOKEN_FILE"))
    options = parser.parse_args()
    token = options.token_file.read_text().strip() if options.token_file else os.environ.get("STELE_TOKEN")
    trust = TrustPolicy.parse(options.policy.read_text())

    async def start() -> web.Application:
        client = Client(options.endpoints.split(","), trust=trust, token=token, only_these=options.only_these)
        app = await create_app(client.ledger(options.ledger))
        app.on_cleanup.append(lambda _: client.close())
        return app

    web.run_app(start(), host="127.0.0.1", port=options.port)


if __name__ == "__main__":
    main()
