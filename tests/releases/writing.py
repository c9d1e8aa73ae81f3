"""Run programs/writer.py beside a test, and compare its writes with a ledger."""

import json
import subprocess
import sys
from contextlib import contextmanager

from tests.forks import environment_of
from tests.releases.record import PROGRAMS
from tests.waiting import eventually

MORE_WRITES = 30


def wait_for_more(count, more, what):
    """Wait until `count()` has risen by `more`. Each step has its own timeout, so only a stall fails."""
    first = count()
    for reached in range(first, first + more):
        eventually(lambda reached=reached: count() > reached, what)


class Writer:
    """A client in another process that writes and verifies without a pause."""

    def __init__(self, process, log):
        self._process, self._log = process, log

    def acknowledged(self):
        """The key and number of each acknowledged write, oldest first."""
        *lines, _unfinished = self._log.read_text().split("\n")
        return [tuple(json.loads(line)) for line in lines]

    def write_more(self):
        """Wait until further writes are acknowledged."""

        def count():
            assert self._process.poll() is None, "the writer has ended"
            return self._log.read_text().count("\n")

        wait_for_more(count, MORE_WRITES, "it writes")


@contextmanager
def writing(tree, policy, urls):
    """Run a Writer with the client in `tree`. All its calls must succeed."""
    command = [sys.executable, "-P", PROGRAMS / "writer.py", policy, *urls]
    log = policy.with_name("acknowledged")
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, env=environment_of(tree)) as process,
    ):
        try:
            writer = Writer(process, log)
            writer.write_more()
            yield writer
            process.stdin.close()
            assert process.wait() == 0
        finally:
            process.kill()


def stored_writes(ledger):
    """The revisions of the writer's documents, in the form of `acknowledged`."""
    keys = [each.key for each in ledger.scan("cars")]
    revisions = [(each.seq, key, each.data["n"]) for key in keys for each in ledger.history("cars", key)]
    return [(key, number) for _, key, number in sorted(revisions)]
