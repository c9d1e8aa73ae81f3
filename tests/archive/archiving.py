"""A node and its archivers in the tests' process, and restores from their archive."""

import io
import itertools
import threading
import time
from contextlib import ExitStack, closing, nullcontext, redirect_stderr, redirect_stdout
from pathlib import Path
from unittest.mock import patch

from node.cli.main import app
from stele.backup import follow
from stele.backup.archive import Archive
from stele.backup.chains import read_chains
from stele.backup.repository import Repository
from stele.cli.backups import archives
from stele.cli.options.connection import Session
from stele.client import BlockingClient
from stele.format.times import format_time
from storage.store import Store
from tests.commands import Finished, stele
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import HANG_S, eventually

_numbers = itertools.count(1)


def now():
    return format_time(time.time_ns() // 1000)


def steled(*arguments):
    out, err = io.StringIO(), io.StringIO()
    with redirect_stdout(out), redirect_stderr(err):
        code = app([str(each) for each in arguments], result_action="return_value")
    return Finished(code, out.getvalue(), err.getvalue())


def succeeds(finished):
    assert finished.code == 0, finished.out + finished.err
    return finished


def roots_of(data_dir):
    """By ledger, the size and the root of its journal in a stopped node."""
    with closing(Store.open(data_dir, ignore_mark=True)) as store:
        return {each.name: (each.size, store.journal(each.name).root(each.size)) for each in store.ledgers()}


def keys_in(data_dir, ledger="books"):
    with closing(Store.open(data_dir, ignore_mark=True)) as store:
        return [each.key for each in store.view(ledger).scan("t").revisions]


def segments_in(place):
    """The files of all segments, in order."""
    return sorted(Path(place).glob("archive/log/*/*/*.seg"))


class Follower:
    """`stele backup follow` on a thread, at a quick pace."""

    def __init__(self, url, place, options):
        self.lines, self.steps = [], 0
        self._stopped = threading.Event()
        started = threading.Event()

        def archiver(client, archive, recipients, copy_base, check, _, **more):
            self.archiver = made = follow.Archiver(
                client, archive, recipients, copy_base, check, self.lines.append, **more
            )
            run, step = made.run, made._step

            def counted(chain):
                is_current = step(chain)
                self.steps += is_current
                return is_current

            made.run, made._step = lambda _: run(self._stopped), counted
            started.set()
            return made

        with (
            patch.object(archives, "Archiver", archiver),
            patch.object(archives, "private_files", nullcontext),
        ):
            self.ended = follow.in_background(
                lambda: archives.follow(str(place), session=Session(endpoints=url), **options)
            )
            eventually(lambda: started.is_set() or self.ended.done(), "the archiver starts")

    def until_said(self, text, count=1):
        def said():
            if self.ended.done():
                self.ended.result()
            return sum(text in each for each in self.lines) >= count

        eventually(said, f"the archiver says {text!r}")

    def catch_up(self):
        """Wait until the archive has all that the cluster has now."""
        steps = self.steps
        eventually(lambda: self.steps >= steps + 2, f"the archiver catches up: {self.lines}")

    def stop(self):
        self._stopped.set()
        self.ended.exception(HANG_S)


class Site:
    """A cluster of one node with the ledger `books`, and the destination `place`."""

    def __init__(self, folder, **settings):
        self.folder, self.place, self.policy = folder, folder / "place", folder / "policy"
        self._settings = {"seal_interval_s": 0.05, **settings}
        self._running = ExitStack()
        self.start(ServedNode(folder, self._settings))
        self.node.ledger("books", "t")
        succeeds(self.stele("policy", "make", "books", "--required", 1, "-o", self.policy))
        # A backup of a ledger that has never been signed fails a policy that names the ledger.
        succeeds(self.stele("verify", "books", "--policy", self.policy))

    def start(self, node):
        self.node = self._running.enter_context(node)
        self.client = self._running.enter_context(BlockingClient(node.url))
        self.books = self.client.ledger("books")

    def stop(self):
        """Stop the archivers and the node."""
        self._running.close()

    def restart(self, **settings):
        config = self.node.config
        self.stop()
        own = {"node_id": config.node_id, "data_dir": config.data_dir}
        self.start(ServedNode(self.folder, self._settings | own | settings))

    def stele(self, *arguments):
        return stele(
            *arguments, STELE_ENDPOINTS=self.node.url, XDG_STATE_HOME=self.folder / f"{self.node.port}"
        )

    def put(self, *keys):
        for key in keys:
            self.books.put("t", key, {"key": key})

    def follow(self, place=None, *, until_base=True, **options):
        follower = Follower(self.node.url, place or self.place, options)
        self._running.callback(follower.stop)
        if until_base:
            follower.until_said("stored the base")
            follower.catch_up()
        return follower

    def chains(self):
        return read_chains(Archive(Repository(str(self.place))))

    def new_node(self):
        return NewNode(self.folder)

    def restore(self, *options, place=None):
        return self.new_node().restore(place or self.place, "--policy", self.policy, *options)

    def replace_by(self, restored):
        """Stop the cluster, and run a restored node in its place."""
        self.stop()
        self.start(ServedNode(self.folder, self._settings | restored.settings))


class NewNode:
    """The settings of a node that has no data yet, and the result of its last restore."""

    def __init__(self, folder, log_key=None):
        node_id, http, raft = f"r{next(_numbers)}", free_port(), free_port()
        self.data_dir = folder / node_id
        self.settings = {"node_id": node_id, "data_dir": self.data_dir, "http_port": http, "raft_port": raft}
        self.options = [
            *("--node-id", node_id, "--data-dir", self.data_dir, "--insecure"),
            *("--log-key-file", log_key or folder / "log-key.pem", "--http-port", http, "--raft-port", raft),
            *("--peers", f"{node_id},zone-a,127.0.0.1:{raft},http://127.0.0.1:{http}"),
        ]

    def restore(self, place, *options):
        self.done = steled("restore", place, *self.options, "--reason", "a fire", *options)
        self.code, self.text = self.done.code, self.done.out + self.done.err
        if self.code and not (self.data_dir / "store").exists():
            assert not list(self.data_dir.rglob("*.sst")), "a failed restore has left contents"
        return self

    def documents(self, ledger="books"):
        assert self.code == 0, self.text
        return keys_in(self.data_dir, ledger)

    def refused(self, code, *texts):
        assert (self.code, (self.data_dir / "store").exists()) == (code, False), self.text
        for each in texts:
            assert each in self.text, self.text
        return self.text
