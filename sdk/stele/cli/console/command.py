"""`stele console`: serve a local ledger's web console, or print a cluster's console URL."""

from __future__ import annotations

import asyncio
import sys
from contextlib import closing
from typing import Annotated

from cyclopts import Parameter

from stele.cli.console.proxy import serving_console
from stele.cli.options.connection import ENDPOINTS_DEFAULT, Connection, Local
from stele.cli.process.exits import complain
from stele.client.transport.local import user_of
from stele.client.transport.route import is_folder, parse_endpoint, without_password


def console(
    *,
    local: Local = None,
    endpoints: Annotated[str, Parameter(env_var="STELE_ENDPOINTS")] = ENDPOINTS_DEFAULT,
) -> None:
    """Serve a folder's web console until Ctrl-C, or print the address of a cluster's.

    A folder's console listens on loopback only, and its address contains a secret.

    Parameters
    ----------
    endpoints
        Addresses of one or more nodes, separated by commas.
    """
    endpoints = Connection(endpoints=endpoints, local=local).endpoints
    if is_folder(endpoints):
        asyncio.run(_serve(endpoints))
        return
    urls = [without_password(parse_endpoint(each)) for each in endpoints.split(",")]
    complain("every node of a cluster serves the console; for a ledger in a folder, give --local FOLDER")
    sys.stdout.writelines(f"{each}/console\n" for each in urls)


async def _serve(endpoint: str) -> None:
    with closing(user_of(endpoint)) as user:
        (await user.connect()).close()
        async with serving_console(user) as address:
            complain(f"serving the console of {user.path} until Ctrl-C")
            complain("paste this address into your browser, and keep it secret: it allows reads and writes")
            sys.stdout.write(f"{address}\n")
            sys.stdout.flush()
            await asyncio.Event().wait()
