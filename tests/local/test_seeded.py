"""Users, nodes and folders come and go, and each folder has exactly the writes of its own users."""

import itertools
import random
import shutil
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import pytest

import stele
from tests.commands import stele as command
from tests.local.processes import kill_node, wait_for_end

pytestmark = pytest.mark.system


@dataclass(eq=False)
class Folder:
    path: Path
    acknowledged: set = field(default_factory=set)
    sent: set = field(default_factory=set)
    users: list = field(default_factory=list)


class History:
    def __init__(self, root, seed, stack):
        self.root, self.random, self.stack = root, random.Random(seed), stack
        self.names = (f"n{number}" for number in itertools.count())
        self.folders = []

    def create(self, path):
        command("checkpoint", "forget", "any", "--local", path)  # Another folder may have had this path.
        self.folders.append(Folder(path))
        self.open(self.folders[-1], at_once=2)

    def open(self, folder, at_once=1):
        program = [sys.executable, Path(__file__).with_name("user.py"), folder.path]
        for _ in range(at_once):
            user = subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            self.stack.enter_context(user)
            self.stack.callback(user.kill)
            folder.users.append(user)
        for user in folder.users[-at_once:]:
            assert user.stdout.readline() == "open\n"

    def send(self, folder, user, action="put", count=2):
        keys = list(itertools.islice(self.names, count))
        folder.sent.update(keys)
        print(action, *keys, file=user.stdin, flush=True)
        return keys

    def receive(self, folder, user, keys):
        assert {user.stdout.readline().strip() for _ in keys} == set(keys)
        folder.acknowledged.update(keys)

    def close(self, folder):
        user = folder.users.pop(0)
        user.communicate()
        assert user.returncode == 0

    def fork(self, folder):
        self.receive(folder, folder.users[0], self.send(folder, folder.users[0], "fork", 10))

    def kill_user(self, folder):
        user = folder.users.pop(0)
        self.receive(folder, user, self.send(folder, user, count=30)[: self.random.randrange(10)])
        user.kill()
        folder.acknowledged.update(user.stdout.read().split())

    def kill_node(self, folder):
        sent = {user: self.send(folder, user, count=40) for user in folder.users}
        before = self.random.randrange(10)
        for user, keys in sent.items():
            self.receive(folder, user, keys[:before])
        kill_node(folder.path)
        for user, keys in sent.items():
            self.receive(folder, user, keys[before:])

    def copy(self, folder):
        # The mark first, so that a seal during the copy cannot put it ahead of the store.
        mark = (folder.path / "synced").read_bytes()
        path = shutil.copytree(folder.path, self.root / next(self.names))
        (path / "synced").write_bytes(mark)
        self.folders.append(Folder(path, set(folder.acknowledged), set(folder.sent)))
        self.open(self.folders[-1])

    def rename(self, folder):
        former, folder.path = folder.path, folder.path.rename(self.root / next(self.names))
        self.create(former)
        if self.random.random() < 0.5:
            self.kill_node(folder)

    def delete(self, folder):
        self.check(folder)
        self.folders.remove(folder)
        shutil.rmtree(folder.path)
        if not self.folders or self.random.random() < 0.5:
            self.create(folder.path)
        while folder.users:
            self.send(folder, folder.users[0], count=1)
            assert folder.users[0].stdout.readline() == "refused\n"
            self.close(folder)

    def check(self, folder):
        with stele.open(folder.path) as ledger:
            found = {each.key: each.version for each in ledger.scan("fees")}
            assert folder.acknowledged <= found.keys() <= folder.sent
            assert set(found.values()) <= {0}

    def play(self, rounds):
        self.create(self.root / "books")
        steps = [self.open, self.close, self.fork, self.kill_user, self.kill_node]
        steps = [*steps, self.copy, self.rename, self.delete] * rounds
        self.random.shuffle(steps)
        for step in steps:
            chosen = self.random.choice(self.folders)
            if not chosen.users:
                self.open(chosen)
            step(chosen)
            for folder in self.folders:
                for user in folder.users:
                    self.receive(folder, user, self.send(folder, user))


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("seed", "rounds"), [(0, 1), *(pytest.param(seed, 2, marks=pytest.mark.slow) for seed in range(1, 6))]
)
def test_no_write_is_lost_or_misplaced_and_no_process_is_left(books, seed, rounds):
    with ExitStack() as stack:
        history = History(books.parent, seed, stack)
        history.play(rounds)
    for folder in history.folders:
        history.check(folder)
    wait_for_end(books.parent)
