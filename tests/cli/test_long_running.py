"""Commands and clients that outlive their token, and quitting `stele top`."""

import asyncio
import json
import os
import signal
import termios
from contextlib import aclosing
from functools import partial

import pytest

from stele.cli.options.token_file import TokenFile
from stele.client import BlockingClient, Client, Invalid, Unauthenticated
from stele.format.api_token import key_id_of, new_token
from tests.cli.conftest import start
from tests.cli.terminal import Terminal
from tests.node.guarded import Guarded

CARS = "/v1/ledgers/shop/tables/cars"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}) as served:
        for path in ("/v1/ledgers/shop", CARS):
            assert served.send(served.admin, "PUT", path).status == 201
        yield served


def revoke(node, token):
    assert node.send(node.admin, "DELETE", f"/v1/access/tokens/{key_id_of(token)}").status == 200


def put(node, key):
    return node.send(node.admin, "PUT", f"{CARS}/documents/{key}", {}).json["seq"]


def replace(path, token):
    new = path.with_suffix(".new")
    new.touch(0o600)
    new.write_text(token)
    new.replace(path)


def test_watch_goes_on_with_a_replaced_token_file(node, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    path, first = tmp_path / "token", node.token("watcher", "reader")
    replace(path, first)
    options = "--table", "cars", "--from", put(node, "a"), "--endpoints", node.url, "--token-file", path
    with start("watch", "shop", *options) as process:
        try:
            keys = (json.loads(line)["revisions"][0]["key"] for line in process.stdout)
            assert next(keys) == "a"
            replace(path, second := node.token("watcher"))
            revoke(node, first)
            put(node, "b"), put(node, "c")
            assert [next(keys), next(keys)] == ["b", "c"]
            revoke(node, second)
            put(node, "d")
            assert ([*keys], process.wait(60)) == ([], 7)
        finally:
            process.kill()


def test_a_token_file_keeps_its_token_while_it_is_replaced(tmp_path):
    path, first, second = tmp_path / "token", new_token(), new_token()
    replace(path, first)
    current = TokenFile(path)
    path.write_text("")
    assert current() == first
    path.unlink()
    assert current() == first
    replace(path, second)
    assert current() == second


async def test_a_stream_and_a_load_resume_with_the_token_of_a_function(node):
    tokens = [node.token("app", "admin")]

    async def current():
        return tokens[-1]

    async def renew():
        tokens.append(await asyncio.to_thread(node.token, "app"))
        await asyncio.to_thread(revoke, node, tokens[-2])

    async with Client(node.url, token=current) as client:
        ledger, seen = client.ledger("shop"), []
        async with aclosing(ledger.changes("cars", from_seq=put(node, "first"))) as changes:
            await anext(changes)

            async def documents():
                for number in range(3):
                    yield b'{"key":"l%d","data":{}}' % number
                    seen.extend(each.key for each in (await anext(changes)).revisions)
                    await renew()

            await ledger.bulk(documents(), table="cars")
    assert seen == ["l0", "l1", "l2"]


@pytest.mark.parametrize(
    ("function", "error"),
    [(lambda: "wrong", Invalid), (lambda: None, Invalid), (partial(os.stat, ""), Unauthenticated)],
)
def test_a_token_function_that_fails(node, function, error):
    with BlockingClient(node.url, token=function) as client, pytest.raises(error):
        client.ledgers()


@pytest.mark.system
@pytest.mark.parametrize(("key", "code"), [("q", 0), ("\x03", -signal.SIGINT)])
def test_top_quits_and_restores_the_terminal(node, tmp_path, key, code):
    settings = {"STELE_TOKEN": node.admin, "STELE_STATE_DIR": str(tmp_path)}
    with Terminal("top", "--interval-s", "600", "--endpoints", node.url, **settings) as terminal:
        terminal.until("leader n0")
        terminal.type("x" + key)
        assert terminal.ended() == code
        assert "Traceback" not in terminal.shown
        modes = termios.ECHO | termios.ICANON
        assert termios.tcgetattr(terminal._master)[3] & modes == modes
        assert terminal.raw.rfind(b"\x1b[?25h") > terminal.raw.rfind(b"\x1b[?25l")  # The cursor is shown.
