"""Each way to write, under each fault of a proxy: at most once, whole, and with a true outcome.

The writers are the Python and TypeScript clients, the gateway, the receiver and QLDB's Python driver.
"""

# ruff: noqa: S608

import asyncio
import io
import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import asyncpg
import pytest

from chaos.calls.proxy import FAULTS, Proxy
from stele.client import Client, SteleError, Update, Write, WritesFailed
from stele.client.queries.postgres import Statement
from stele.format.api_token import new_token
from stele.gateway.copy import loading
from stele.gateway.server import Gateway
from stele.receiver.destination import Destination
from stele.receiver.records import KeyRules
from stele.receiver.server import Receiver
from stele.wire.postgres import OUTCOME_UNKNOWN, SERIALIZATION_FAILURE
from tests.node.qldb.driver import PYQLDB_PACKAGES
from tests.proxies.program import calls_of
from tests.proxies.table import ALL, ALL_OR_NOTHING, NOTHING, Claim, commits, writes_first, writes_second
from tests.typescript.conftest import installed  # noqa: F401

pytestmark = pytest.mark.system

HERE = Path(__file__).parent
HOST = "127.0.0.1"


def client_of(case, **options):
    return Client(case.proxy.url, only_these=True, timeout_s=case.timeout_s, **options)


@asynccontextmanager
async def serving(server):
    """Yields the port of a gateway or receiver."""
    listener = await server.listen((HOST, 0))
    task = asyncio.create_task(server.serve(listener))
    try:
        yield listener.sockets[0].getsockname()[1]
    finally:
        task.cancel()
        await asyncio.wait([task])


# The clients.


async def write(ledger, names):
    await ledger.write([Update("t", name, add={"n": 1}) for name in names])


async def write_many(ledger, names):
    try:
        await ledger.write_many([Write([Update("t", name, add={"n": 1}) for name in names])])
    except WritesFailed as failed:
        raise failed.outcomes[0] from None


async def transact(ledger, names):
    first, second = names

    async def work(tx):
        await tx.put("t", first, {"name": first, "n": 1})
        await tx.update("t", second, add={"n": 1})

    await ledger.transact(work)


OF_BOTH_CLIENTS = [
    (write, writes_first),
    (transact, writes_first),
    (transact, writes_second),
    (transact, commits),
]


@pytest.mark.parametrize(("work", "target"), [*OF_BOTH_CLIENTS, (write_many, writes_first)])
async def test_python(table, work, target):
    async def call(case):
        async with client_of(case) as client:
            try:
                await work(client.ledger(table.ledger.name), case.names)
            except SteleError as error:
                return Claim(ALL_OR_NOTHING if error.may_have_happened else NOTHING, repr(error))
        return Claim(ALL)

    await table.ledger.create_table("t")
    await table.create_documents()
    await table.check(call, target)


@pytest.mark.timeout(300)
@pytest.mark.parametrize(("work", "target"), OF_BOTH_CLIENTS)
async def test_typescript(table, installed, tmp_path, work, target):  # noqa: F811
    (tmp_path / "node_modules").symlink_to(installed / "node_modules")
    script = shutil.copy(HERE / "calls.mjs", tmp_path)
    await table.ledger.create_table("t")
    await table.create_documents()
    async with calls_of("node", script, table.ledger.name, work.__name__) as call:
        await table.check(call, target)


# The gateway for PostgreSQL.


async def connect(port, table):
    return await asyncpg.connect(
        f"postgresql://any:{new_token()}@{HOST}:{port}/{table.ledger.name}", ssl=False
    )


async def autocommit(connection, names):
    await connection.execute(f"INSERT INTO t VALUES ('{names[0]}', 1), ('{names[1]}', 1)")


async def transaction(connection, names):
    async with connection.transaction():
        for name in names:
            await connection.execute(f"INSERT INTO t VALUES ('{name}', 1)")


async def savepoint(connection, names):
    """Repeats a failed statement, which in PostgreSQL has written nothing."""
    async with connection.transaction():
        for name in names:
            statement = f"INSERT INTO t VALUES ('{name}', 1)"
            try:
                async with connection.transaction():
                    await connection.execute(statement)
            except asyncpg.PostgresError:
                await connection.execute(statement)


async def copy(connection, names):
    await connection.copy_to_table("t", source=io.BytesIO("".join(f"{name}\t1\n" for name in names).encode()))


async def copy_in_parts(connection, names):
    await connection.execute("SET stele.commit_in_parts = on")
    await copy(connection, names)


def claim_of(error, *, is_atomic):
    text = f"{error.sqlstate} {error}"
    if is_atomic or error.sqlstate == SERIALIZATION_FAILURE:
        return Claim(ALL_OR_NOTHING if error.sqlstate == OUTCOME_UNKNOWN else NOTHING, text)
    found = re.search(r"Lines 1 to (\d) are committed", text)
    count = int(found[1]) if found else 0
    return Claim((count, count + 1) if error.sqlstate == OUTCOME_UNKNOWN else (count,), text)


@pytest.mark.parametrize(
    ("work", "target"),
    [
        (autocommit, writes_first),
        pytest.param(transaction, writes_first, marks=pytest.mark.slow),
        (transaction, commits),
        pytest.param(savepoint, writes_second, marks=pytest.mark.extended),
        pytest.param(copy, writes_second, marks=pytest.mark.extended),
        pytest.param(copy, commits, marks=pytest.mark.slow),
        pytest.param(copy_in_parts, writes_second, marks=pytest.mark.slow),
        pytest.param(copy_in_parts, commits, marks=pytest.mark.extended),
    ],
)
async def test_gateway(table, monkeypatch, work, target):
    monkeypatch.setattr(loading, "PART_ROWS_MAX", 1)
    monkeypatch.setattr(loading, "TRANSACTION_ROWS_MAX", 1)
    is_atomic = work is not copy_in_parts

    async def call(case):
        async with serving(Gateway(lambda _, headers: client_of(case, headers=headers))) as port:
            try:
                connection = await connect(port, table)
                try:
                    await work(connection, case.names)
                finally:
                    await connection.close()
            except asyncpg.PostgresError as error:
                return claim_of(error, is_atomic=is_atomic)
        return Claim(ALL)

    # A primary key would hide a repeated INSERT.
    async for _ in table.ledger.postgres().run(Statement("CREATE TABLE t (name text, n integer)")):
        pass
    await table.check(call, target, is_atomic=is_atomic)


@pytest.mark.parametrize("path", ["whoami", "ledgers"])
@pytest.mark.parametrize("response", ["403", pytest.param("408", marks=pytest.mark.extended)])
async def test_gateway_does_not_blame_a_login_for_a_proxys_refusal(table, path, response):
    with Proxy(table.endpoint) as proxy:
        gateway = Gateway(lambda token, _: Client(proxy.url, token=token, only_these=True))
        async with serving(gateway) as port:
            # The gateway asks for a password only if a request without a token is denied.
            proxy.arm(FAULTS["401-unforwarded"], lambda request: "authorization" not in request.headers)
            proxy.arm(FAULTS[f"{response}-unforwarded"], lambda request: path in request.path)
            with pytest.raises(asyncpg.PostgresError) as raised:
                await connect(port, table)
            assert raised.value.sqlstate not in ("28P01", "3D000")
            await (await connect(port, table)).close()


# The log receiver.


def asks_for_roles(request):
    return request.path.endswith("/whoami")


@pytest.mark.parametrize("target", [writes_first, asks_for_roles])
async def test_receiver(table, target):
    async def post(case, make_client):
        records = "\n".join(json.dumps({"name": name, "n": 1}) for name in case.names)
        receiver = Receiver(Destination(make_client, table.ledger.name, "t"), KeyRules("name"))
        async with (
            serving(receiver) as port,
            aiohttp.request("POST", f"http://{HOST}:{port}/", data=records) as response,
        ):
            return response.status

    async def call(case):
        status = await post(case, lambda token: client_of(case, token=token, batch_writes=False))
        if status == 503:
            status = await post(case, lambda token: Client(table.endpoint, token=token, batch_writes=False))
        # After any other status a shipper forgets its records, so they must be stored.
        return Claim(ALL if status == 200 else (), f"status {status}")

    await table.ledger.create_table("t", write_once=True)
    await table.check(call, target, is_atomic=False)


# QLDB's driver for Python.


@pytest.fixture(scope="module")
def qldb_python(tmp_path_factory):
    """A Python with the driver, which needs an older amazon.ion than Stele."""
    folder, uv = tmp_path_factory.mktemp("pyqldb"), Path(sys.executable).with_name("uv")
    subprocess.run([uv, "venv", "--quiet", "--python", sys.executable, folder], check=True)
    # tests/conftest.py hides the certificates of public authorities.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SSL_CERT_")}
    command = [uv, "pip", "install", "--quiet", "--system-certs", "--python", folder, *PYQLDB_PACKAGES]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"the driver cannot be installed: {done.stderr[-500:]}")
    return folder / "bin/python"


def qldb_calls(python, table, work):
    environment = {
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }
    return calls_of(python, HERE / "qldb_calls.py", table.ledger.name, work, env=environment)


def executes(request):
    return b'"ExecuteStatement"' in request.body


@pytest.mark.extended
@pytest.mark.parametrize(
    ("work", "target"), [("insert", executes), ("insert", commits), ("insert_if_absent", commits)]
)
async def test_qldb_driver(table, qldb_python, work, target):
    await table.ledger.create_table("t")
    async with qldb_calls(qldb_python, table, work) as call:
        await table.check(call, target)
