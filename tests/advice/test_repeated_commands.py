"""Backups, erasures, proofs and sinks that fail for a rare cause, and are repeated as they say."""

import asyncio
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import obstore
import pytest

from node.api.v1 import backups
from stele.backup.repository import Repository
from stele.client import OutcomeUnknown
from storage.apply import index_building
from tests.advice.following import advised, changes_of, losing_responses, succeeds, written
from tests.sink.lake import differences
from tests.waiting import HANG_S, eventually


def busy_node(site):
    send, has_begun, is_refused = backups._send, threading.Event(), threading.Event()

    async def held(*arguments):
        has_begun.set()
        await asyncio.to_thread(is_refused.wait, HANG_S)
        return await send(*arguments)

    with patch.object(backups, "_send", held), ThreadPoolExecutor(1) as pool:
        pool.submit(site.back_up, "other")
        assert has_begun.wait(HANG_S)
        refused = site.node.ask("POST", "/v1/backup", {})
        is_refused.set()
    return refused.json["detail"]


def same_id(site):
    """The store lacks conditional writes, and another backup's manifest arrives first."""
    put = obstore.put

    def overtaken(store, path, content, **options):
        if options.get("mode") == "create" and path.endswith(".json"):
            put(store, path, content + b"\n")
            raise NotImplementedError
        return put(store, path, content, **options)

    with patch.object(obstore, "put", overtaken):
        return site.stele("backup", "create", "backups").err


def pruned_meanwhile(site):
    site.back_up()
    site.back_up()
    oldest, delete = Repository("backups").backups()[0], Repository._delete

    def completed_first(self, paths):
        if any(each.startswith("files/") for each in paths):
            Repository("backups").complete(oldest)
        delete(self, paths)

    with patch.object(Repository, "_delete", completed_first):
        return site.stele("backup", "prune", "backups", "--keep", 1).err


@pytest.mark.extended
@pytest.mark.parametrize(
    ("fail", "advice"),
    [(busy_node, "retry"), (same_id, "make this one again"), (pruned_meanwhile, "make it again")],
)
def test_a_backup_that_met_another_is_made_again(site, fail, advice):
    site.put("a")
    advised(f"({advice})", fail(site))
    site.put("b")
    site.back_up()
    site.restore()
    assert written(site.books) == [{"key": "a"}, {"key": "b"}]


def test_a_plan_of_erasures_is_finished(books):
    for key in ("ada1", "ada2", "bob"):
        books.put("t", key, {})
    plan = books.plan_erasure(prefix="ada", reason="asked")
    with losing_responses(path="/erasures"), pytest.raises(OutcomeUnknown, match="repeat this to finish"):
        books.erase_subject(plan, wait_s=None)
    books.erase_subject(plan, wait_s=None)
    assert written(books) == [None, None, {}]
    assert sum(each.erasure is not None for each in changes_of(books)) == 2


@pytest.mark.extended
def test_a_lake_with_a_foreign_catalogue_gets_a_new_folder(stele, books):
    books.put("t", "a", {"n": 1})
    succeeds(stele("sink", "delta", books.name, "other", "--once"))
    shutil.copytree("other/t-1/current", "lake/catalogue")
    advised("another program.*(new folder)", stele("sink", "delta", books.name, "lake", "--once").err)
    succeeds(stele("sink", "delta", books.name, "new", "--once"))
    assert differences(books, "new") == {}


@pytest.mark.parametrize("state", ["failed", "building"])
@patch("node.service.index_builds.IndexBuild.restricts_writes", False)  # As if nobody waited for the build.
def test_a_proof_is_repeated_once_its_index_is_ready(node, books, state):
    def create():
        settings = {"name": "i", "fields": ["a"], "provable": True, "sum": "b"}
        node.ask("POST", f"/v1/ledgers/{books.name}/tables/u/indexes", settings)

    def prove():
        return node.ask("POST", f"/v1/ledgers/{books.name}/tables/u/indexes/i/proof", {"ranges": []})

    books.create_table("u", ["a INT", "b INT"])
    if state == "failed":
        books.put("u", "k", {"a": 1})
        create()
        advised("Correct that, drop it, and (create it again)", prove().json["detail"])
        books.put("u", "k", {"a": 1, "b": 2})
        books.drop_index("u", "i")
        create()
    else:
        books.put("u", "k", {"a": 1, "b": 2})
        with patch.object(index_building, "_add", lambda *arguments: arguments[3].progress):
            create()
            advised("(wait until it is ready)", prove().json["detail"])
    eventually(lambda: books.indexes("u")[0].state == "ready")
    assert prove().status == 200
    assert books.query("SELECT a, b FROM u WHERE a = 1") == written(books, "u")[-1:]
