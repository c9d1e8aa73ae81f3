"""Processes of `stele` and `steled`, forked from a template that has imported their code.

    subprocess.run([*stele_command(), "ledger", "list"])     # in place of [sys.executable, "-m", "stele.cli"]
    node = start_steled(["serve", "--config", file], log)    # with the real process id

The imports are nine tenths of a start. Use a real start to test a start, a terminal or an installation, and
for variables that are read before or during the imports, such as PYTHONPATH and SSL_CERT_FILE.

The nodes of the fixtures and the workers of nodes are forked too, except in tests with the mark
`real_starts`.
"""

import itertools
import os
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from functools import cache
from multiprocessing.connection import wait as wait_readable
from pathlib import Path

from tests.forks import launcher
from tests.house.tree import ROOT

STELE, STELED = "stele.cli", "node.cli.main"
SETUPS = {STELE: "import_commands('stele.cli')", STELED: "import_node(name)"}
"""By module, the code that prepares its template."""

_numbers = itertools.count()


class Template:
    """A process that forks others. It ends with `close`, or with this process, and then kills its forks.

    `setup` is Python code that it runs first. `prefix` is a command that starts it, such as nsenter.
    """

    def __init__(self, setup, environment=None, prefix=()):
        self.name = f"stele-forks-{os.getpid()}-{next(_numbers)}"
        self._process = subprocess.Popen(
            [*prefix, sys.executable, Path(__file__).with_name("template.py"), self.name, setup],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            cwd=ROOT,  # The first test may be in a folder that is deleted after it.
            start_new_session=True,  # Ctrl-C is for the tests, which then end this process.
        )
        self.pid = self._process.pid
        assert self._process.stdout.readline() == b"ready\n", "the template did not start"

    def command(self, module):
        """A replacement for `[sys.executable, "-m", module]`.

        The started process is a launcher, so its id is not that of the fork, and SIGSTOP has no effect.
        After SIGKILL, the fork ends a moment after the launcher. To kill a process, use `start`.
        """
        return launcher.command(self.name, module)

    def start(self, module, arguments, log, *, output=None, environment=None, folder=ROOT):
        """Fork in a new session. Appends to `log`, but lets the output replace `output` if that is given."""
        out_mode = "w" if output else "a"
        with open(os.devnull) as nothing, open(log, "a") as errors, open(output or log, out_mode) as out:
            connection = launcher.request(
                self.name,
                module,
                map(str, arguments),
                environment=os.environ if environment is None else environment,
                folder=folder,
                descriptors={0: nothing.fileno(), 1: out.fileno(), 2: errors.fileno()},
            )
        return Forked(module, connection)

    def close(self):
        self._process.communicate()


class Forked:
    """A fork with the methods of `subprocess.Popen`. It is killed when this object is collected."""

    def __init__(self, module, connection):
        self._module, self._connection = module, connection
        self.pid, self.returncode = launcher.receive(connection), None

    def poll(self):
        return self._ended_within(0)

    def wait(self, timeout=None):
        code = self._ended_within(timeout)
        if code is None:
            raise subprocess.TimeoutExpired(self._module, timeout)
        return code

    def send_signal(self, number):
        if self.poll() is None:
            with suppress(ProcessLookupError):  # It has ended, and its exit code is on the way.
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)

    def _ended_within(self, timeout_s):
        # select() refuses descriptors from 1,024 on, which a long test run can reach.
        if self.returncode is None and wait_readable([self._connection], timeout_s):
            self.returncode = launcher.receive(self._connection)
            self._connection.close()
        return self.returncode


def environment_of(tree):
    """The environment of a Python process that runs the code in `tree`; None is this checkout."""
    return None if tree is None else {**os.environ, "PYTHONPATH": f"{tree}:{tree / 'sdk'}"}


_FIRST_ENVIRONMENT = dict(os.environ)
"""A shared template must not keep the variables of the test that happens to start it."""


@cache
def template_of(module, tree, /):
    """The template of STELE or STELED that all tests of this process share."""
    path = {} if tree is None else {"PYTHONPATH": environment_of(tree)["PYTHONPATH"]}
    return Template(SETUPS[module], _FIRST_ENVIRONMENT | path)


def stele_command(tree=None):
    """The command `stele` of this checkout, or of the release in `tree`."""
    return template_of(STELE, tree).command(STELE)


def steled_command(tree=None):
    return template_of(STELED, tree).command(STELED)


@contextmanager
def running_stele(*arguments):
    """A process of `stele` that writes to the test's output, and is killed at the end."""
    descriptors = {0: 0, 1: 1, 2: 2}
    template = template_of(STELE, None).name
    process = Forked(
        STELE,
        launcher.request(
            template, STELE, map(str, arguments), environment=os.environ, folder=".", descriptors=descriptors
        ),
    )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def write_scripts(folder, **commands):
    """Write a script for each named command into a folder, for the PATH of a shell."""
    for name, command in commands.items():
        (folder / name).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        (folder / name).chmod(0o755)
    return folder


def start_steled(arguments, log, prefix=(), tree=None):
    """Start `steled`. After a prefix, such as a command that mounts a disk, it is a Python of its own."""
    if not prefix:
        # Older releases start their workers without -P, so those import from the working directory.
        place = {"environment": environment_of(tree), "folder": tree or ROOT}
        return template_of(STELED, tree).start(STELED, arguments, log, **place)
    with log.open("ab") as file:
        assert tree is None, "a release cannot start after a prefix"
        command = [*prefix, sys.executable, "-m", STELED, *arguments]
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
