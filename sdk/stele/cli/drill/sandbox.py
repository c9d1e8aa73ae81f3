"""A temporary folder in which a drill prints and runs ordinary commands."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, chdir, contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile, gettempdir

from stele.cli.main import run as run_stele
from stele.cli.process.exits import Exit
from stele.client import SteleError
from stele.common.child_process import module_command, module_environment
from stele.local.folder import KEYS, POLL_S, START_TIMEOUT_S, locked, open_folder, socket_path

_PARENT_SIZE_BYTES_MAX = 56
"""The longest path under which to create the sandbox, since a socket's path in it must fit in 104 bytes."""


class DrillFailed(SteleError):
    """A step of a drill had another result than the drill describes."""

    code = "drill-failed"


class Sandbox:
    """Runs commands in the folder that `open_sandbox` has made."""

    def __init__(self, folder: Path, signals: list[int]) -> None:
        self._folder = folder
        self._signals = signals

    def say(self, text: str) -> None:
        sys.stdout.write(f"{text}\n")
        sys.stdout.flush()

    def export(self, **variables: str) -> None:
        self.say("   $ export " + " ".join(f"{name}={value}" for name, value in variables.items()))
        os.environ.update(variables)

    def run(self, command: str, *, expected: Exit = Exit.OK) -> str:
        """Print and run a command. Return its output, or its message if it is expected to fail."""
        _raise_if_signalled(self._signals)
        self.say(f"   $ {command}")
        code, output, errors = self._execute(*shlex.split(command, comments=True))
        if code != expected:
            raise DrillFailed(
                f"the drill failed: `{command}` ended with exit code {code}, not {expected:d}: "
                + (errors or output).strip().removeprefix("stele: ")
            )
        return output if code == Exit.OK else errors

    def _execute(self, program: str, *arguments: str) -> tuple[int, str, str]:
        with (
            TemporaryFile("w+", encoding="utf-8", errors="replace", dir=self._folder) as output,
            TemporaryFile("w+", encoding="utf-8", errors="replace", dir=self._folder) as errors,
        ):
            if program == "stele":  # A process for each command would double the drill's time.
                with redirect_stdout(output), redirect_stderr(errors):
                    code = run_stele(arguments)
            else:
                start = module_command("node.cli.main") if program == "steled" else [program]
                code = subprocess.call([*start, *arguments], stdout=output, stderr=errors)  # noqa: S603
            output.seek(0)
            errors.seek(0)
            return code, output.read(), errors.read()

    def stop_nodes(self) -> None:
        """Stop the nodes of all local ledgers, which would otherwise idle for some seconds."""
        for keys in self._folder.glob(f"*/{KEYS}"):
            _stop_node(keys.parent)


@contextmanager
def open_sandbox() -> Iterator[Sandbox]:
    """Context manager: work in a temporary folder, without the user's settings.

    On exit, stop the nodes that were started there, and delete the folder.
    """
    parent = gettempdir() if len(os.fsencode(gettempdir())) <= _PARENT_SIZE_BYTES_MAX else "/tmp"  # noqa: S108
    with ExitStack() as stack:
        signals = stack.enter_context(_deferring_signals())
        folder = stack.enter_context(TemporaryDirectory(prefix="stele-drill-", dir=parent))
        stack.callback(_replace_environment, dict(os.environ))
        _replace_environment(_environment_in(folder))
        stack.enter_context(chdir(folder))
        sandbox = Sandbox(Path(folder), signals)
        stack.callback(sandbox.stop_nodes)
        yield sandbox


def _environment_in(folder: str) -> dict[str, str]:
    inherited = module_environment()
    return {
        **{name: value for name, value in inherited.items() if not name.startswith(("STELE_", "OTEL_"))},
        **dict.fromkeys(("STELE_SOCKET_DIR", "STELE_STATE_DIR", "TMPDIR"), folder),
        "STELE_OUTPUT": "json",
        "PATH": os.pathsep.join([*os.get_exec_path(), os.defpath]),
    }


def _replace_environment(variables: Mapping[str, str]) -> None:
    os.environ.clear()
    os.environ.update(variables)


@contextmanager
def _deferring_signals() -> Iterator[list[int]]:
    """Defer termination signals until the `with` block ends; yield the list of signals received.

    Exiting at once could leave a starting node running: it has no socket yet through which to stop it.
    """
    received: list[int] = []
    deferred = [signal.SIGINT, signal.SIGTERM]
    if sys.platform != "win32":
        deferred.append(signal.SIGHUP)
    with ExitStack() as stack:
        stack.callback(_raise_if_signalled, received)
        for each in deferred:
            if signal.getsignal(each) is not signal.SIG_IGN:
                previous = signal.signal(each, lambda number, _: received.append(number))
                stack.callback(signal.signal, each, previous)
        yield received


def _raise_if_signalled(received: list[int]) -> None:
    if received:
        raise KeyboardInterrupt(received[0])


def _stop_node(path: Path) -> None:
    """Stop a local node cleanly by deleting its socket, and wait until it releases the folder's lock."""
    deadline_s = time.monotonic() + START_TIMEOUT_S
    folder = open_folder(path)
    try:
        while (lock := locked(folder, os.curdir, shared=False)) is None:
            if time.monotonic() > deadline_s:
                raise DrillFailed(f"the node of {path} has not stopped after {START_TIMEOUT_S:.0f} s")
            socket_path(folder).unlink(missing_ok=True)
            time.sleep(POLL_S)
        os.close(lock)
    finally:
        os.close(folder)
