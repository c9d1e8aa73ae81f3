"""Run a command as a process: its streams, its signals and the errors of its output."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Sequence
from typing import NoReturn

from stele.cli.process.exits import Exit, complain
from stele.cli.process.standard_streams import prepare_streams

EXIT_BY_SIGNAL = 128


def exit_code_of(command: Callable[[], object]) -> int:
    """Run a command, flush its output, and return its exit code. Catches only OSError and RecursionError."""
    try:
        result = command()
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader of the pipe has closed it, as head does.
        _drop_output()
        return Exit.OK
    except RecursionError:  # From a file or an answer: JSON in them may have any depth.
        complain("the input or the answer is nested too deeply")
        return Exit.ERROR
    except OSError as error:  # For example a full disk, or no directory for temporary files.
        _drop_output()
        complain(" ".join(str(error).split()))
        return Exit.ERROR
    return result if isinstance(result, int) else Exit.OK


def _drop_output() -> None:
    """Discard output after a broken pipe. Python would fail to write it at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _interrupt(number: int, _: object) -> None:
    raise KeyboardInterrupt(number)


def exit_as_signalled(number: int, _frame: object = None) -> NoReturn:
    """Exit at once with the code that a shell reports for a signal.

    Process 1 of a container needs this, because the kernel drops its signals that have no handler.
    """
    os._exit(EXIT_BY_SIGNAL + number)


def run_process(run: Callable[[Sequence[str]], int]) -> None:
    """Call `run` with the arguments of this process, and exit with its result."""
    prepare_streams()
    for number in (signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)):
        if signal.getsignal(number) is signal.SIG_DFL:  # nohup makes SIGHUP ignored.
            signal.signal(number, _interrupt)
    try:
        code = run(sys.argv[1:])
    except KeyboardInterrupt as interrupt:
        complain("interrupted")
        # End by the same signal, so that a shell loop around the command ends too, and without waiting for
        # threads blocked in a read.
        number = interrupt.args[0] if interrupt.args else signal.SIGINT
        if hasattr(signal, "SIGHUP"):  # On Windows, the signal's number would become the exit code.
            signal.signal(number, signal.SIG_DFL)
            os.kill(os.getpid(), number)
        exit_as_signalled(number)
    else:
        sys.exit(code)
