"""A ledger, a folder for a command's output, and the processes of that command."""

import itertools
import os
import shlex
import shutil
import subprocess
from functools import cache

from tests.commands import Finished, stele
from tests.forks import SETUPS, STELE, STELED, Template, environment_of
from tests.house.tree import ROOT
from tests.writers import steps

_numbers = itertools.count()


@cache
def _template(module):
    """With STELE_TEST_TREE, the commands are those of another source tree, such as a release."""
    setup = f"{SETUPS[module]}; import runpy; runpy.run_path({steps.__file__!r})['install']()"
    return Template(setup, environment_of(ROOT / os.environ.get("STELE_TEST_TREE", "")))


class Run:
    """A command that has run until its `step`, a lock of another process, or its end."""

    def __init__(self, site, step, variables):
        program, *arguments = site.words(f"{site.row.command} {site.row.arguments}")
        module = STELE if program == "stele" else STELED
        self.inodes_before = site.inodes()
        self._events, reports = os.pipe()
        site.stack.callback(os.close, self._events)
        self._process = subprocess.Popen(
            [*_template(module).command(module), *arguments],
            cwd=site.out,
            env=os.environ
            | site.variables
            | variables
            | {"WRITER_STEP": str(step), "WRITER_EVENTS": str(reports)},
            pass_fds=[reports],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        site.stack.enter_context(self._process)
        site.stack.callback(self._process.kill)
        os.close(reports)
        self.is_held = os.read(self._events, 1) == steps.HELD

    def go_on(self):
        """Continue until a lock of another process, or the end."""
        os.write(self._process.stdin.fileno(), steps.GO_ON)
        os.read(self._events, 1)

    def finish(self, order=steps.GO_ON):
        out, err = self._process.communicate(order)
        assert b"Traceback" not in err, err.decode()
        return Finished(self._process.returncode, out.decode(), err.decode())


class Site:
    """At version `n`, the ledger has the documents 1 to n, and `k` has n. Attributes fill the {fields}."""

    def __init__(self, row, node, client, root, stack, fixture):
        self.row, self.node, self.client, self.stack, self.fixture = row, node, client, stack, fixture
        self.name, self.n = f"writer{next(_numbers)}", 0
        self.home = root / self.name
        self.out, self.policy, self.temporary = (self.home / each for each in ("out", "policy", "tmp"))
        self.out.mkdir(parents=True)
        self.temporary.mkdir()
        self.bucket = None
        self.variables = {
            "STELE_ENDPOINTS": node.url,
            "XDG_STATE_HOME": str(self.home / "state"),
            "TMPDIR": str(self.temporary),
        }
        client.create_ledger(self.name)
        self.ledger = client.ledger(self.name)
        self.ledger.create_table("t")
        self.stele("policy make {name} -o {policy}")
        self.variables["STELE_POLICY"] = str(self.policy)
        for prepare in row.prepare:
            prepare(self)

    def words(self, line):
        return [each.format_map(vars(self)) for each in shlex.split(line)]

    def stele(self, line):
        """Run another command of this checkout, which must succeed."""
        done = stele(*self.words(line), **self.variables)
        assert done.code == 0, done.err
        return done

    def advance(self):
        """Give the command something new to write."""
        self.n += 1
        self.ledger.put("t", str(self.n), {"n": self.n})
        self.seq = self.ledger.put("t", "k", {"n": self.n}).seq
        if self.row.creates:
            self.clear()
        self.row.advance(self)

    def inodes(self):
        return {each.inode() for each in os.scandir(self.out) if not each.name.startswith(".")}

    def clear(self):
        shutil.rmtree(self.out)
        self.out.mkdir()

    def start(self, step=0, **variables):
        return Run(self, step, variables)

    def judge(self, done):
        """After exit code 0, the output is whole and current. Otherwise, the last good one is still there."""
        if done.code == 0:
            assert self.row.read(self) in (None, self.n), done.err
            assert self.row.announced(self) in done.out + done.err
        elif not self.row.creates:
            assert self.row.read(self) in (None, self.n - 1, self.n), done.err

    def succeed(self):
        """Run the command undisturbed. It also removes what earlier runs have left."""
        done = self.start().finish()
        if done.code and self.row.creates and self.row.refusal and self.row.refusal in done.err:
            self.clear()
            done = self.start().finish()
        assert done.code == 0, done.err
        self.judge(done)
        assert self.row.skips_repeats or self.leftovers() == []

    def leftovers(self):
        return [*self.home.rglob(".stele-*.tmp"), *self.home.rglob(".stele-*.d"), *self.temporary.iterdir()]
