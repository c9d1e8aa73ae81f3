"""Cause failures, read their advice, and read the journal."""

import itertools
import re
import shlex
from contextlib import closing, contextmanager
from unittest.mock import patch

from node.upkeep.recovery import recover
from stele.client import BlockingClient, ServerFailed
from stele.client.transport.http import Transport
from tests.node.served import ServedNode


def advised(pattern, message):
    """The words of the pattern's group in its last match, split as a shell does."""
    found = re.findall(pattern, str(message))
    assert found, f"no advice {pattern!r} in: {message}"
    return shlex.split(found[-1])


def changes_of(ledger, from_seq=0):
    with closing(ledger.changes(from_seq=from_seq)) as changes:
        return list(itertools.islice(changes, ledger.info().size - from_seq))


def written(ledger, table="t"):
    """The content of every revision of a table, in the order of the journal."""
    return [each.data for change in changes_of(ledger) for each in change.revisions if each.table == table]


def succeeds(finished):
    assert finished.code == 0, finished.err
    return finished


@contextmanager
def losing_responses(first=0, path=""):
    """Carry out the request with the number `first`, but fail it and all later ones, as a proxy may.

    Only requests other than GET count, and only if their path ends with `path`. Yields the failed ones.
    """
    send, numbers, failed = Transport._send, itertools.count(), []

    async def lossy(self, url, request, body):
        if not failed:
            response = await send(self, url, request, body)
            if request.method == "GET" or not request.path.endswith(path) or next(numbers) < first:
                return response
            await response.read()
        failed.append(request)
        raise ServerFailed("the response cannot be read")

    with patch.object(Transport, "_send", lossy):
        yield failed


class Site:
    """A cluster of one node with the ledger `books`, which can be backed up and restored."""

    def __init__(self, stele, folder, monkeypatch):
        self.stele, self._folder, self._monkeypatch = stele, folder, monkeypatch
        self._ids = (f"n{number}" for number in itertools.count(1))
        self._start(ServedNode(folder))
        self.node.ledger("books", "t")

    def _start(self, node):
        self.node, self.client = node.start(), BlockingClient(node.url)
        self.books = self.client.ledger("books")
        self._monkeypatch.setenv("STELE_ENDPOINTS", node.url)

    def put(self, *keys):
        for key in keys:
            self.books.put("t", key, {"key": key})

    def back_up(self, place="backups"):
        succeeds(self.stele("backup", "create", place))

    def restore(self, place="backups", before=lambda _: None):
        """Replace the node. `before` gets the new node's settings while it has no data."""
        name = next(self._ids)
        node = ServedNode(self._folder, {"node_id": name, "data_dir": self._folder / name})
        before(node.config)
        succeeds(self.stele("backup", "restore", place, node.config.data_dir))
        self.stop()
        recover(node.config, "a fire", lambda: None)
        self._start(node)

    def stop(self):
        self.client.close()
        self.node.stop()
