"""A fork behaves as a real start does."""

import os
import signal
import subprocess
import sys
from contextlib import closing

import pytest

from tests.forks import Template
from tests.procfs import alive, processor_time_s
from tests.waiting import eventually

PROGRAM = """
import atexit, os, signal, sys, time

if sys.argv[1] == "show":
    atexit.register(print, "at exit")
    print(sys.argv[1:], os.environ["COLOUR"], os.getenv("ONLY_TEMPLATE"))
    print(os.getcwd(), os.umask(0), sys.stdin.read())
    print(os.read(int(sys.argv[2]), 9), sorted(os.listdir("/proc/self/fd")), file=sys.stderr)
    sys.exit(3)
if sys.argv[1] == "fail":
    sys.exit("a message")
if sys.argv[1] == "raise":
    raise ValueError
if sys.argv[1] == "work":
    while time.process_time() < 0.2:
        pass
    sys.exit()
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests may run under nohup.
print(os.getpid(), flush=True)
time.sleep(60)
"""


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    folder = tmp_path_factory.mktemp("program")
    (folder / "program.py").write_text(PROGRAM)
    return os.environ | {"PYTHONPATH": str(folder)}


@pytest.fixture(scope="module")
def template(environment):
    with closing(Template("", environment | {"ONLY_TEMPLATE": "1"})) as started:
        yield started


@pytest.mark.parametrize("action", ["show", "fail"])
def test_a_command_has_the_outcome_of_a_real_start(action, template, environment, tmp_path):
    (tmp_path / "passed").write_text("passed")

    def outcome(*command):
        with open(tmp_path / "passed") as passed:
            done = subprocess.run(
                [*command, action, str(passed.fileno()), "é"],
                input=b"typed",
                capture_output=True,
                env=environment | {"COLOUR": "red"},
                cwd=tmp_path,
                umask=0o027,
                pass_fds=[passed.fileno()],
            )
        return done.returncode, done.stdout, done.stderr

    real = outcome(sys.executable, "-m", "program")
    assert real[0] == {"show": 3, "fail": 1}[action]
    assert outcome(*template.command("program")) == real


def test_a_preloaded_library_needs_a_real_start(template, environment):
    command, preloading = [*template.command("program"), "wait"], environment | {"LD_PRELOAD": ""}
    with subprocess.Popen(command, env=preloading, stdout=subprocess.PIPE) as process:
        pid = int(process.stdout.readline())
        process.kill()
    assert pid == process.pid


def test_an_exception_is_a_failure(template):
    done = subprocess.run([*template.command("program"), "raise"], capture_output=True)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, b"ValueError")


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 7), (signal.SIGHUP, -1), (signal.SIGKILL, -9)])
def test_a_signal_to_the_launcher_ends_the_fork(number, code, template):
    with subprocess.Popen([*template.command("program"), "wait"], stdout=subprocess.PIPE) as launcher:
        pid = int(launcher.stdout.readline())
        launcher.send_signal(number)
        assert launcher.wait() == code
    eventually(lambda: not alive(pid), "the fork has ended")


def test_forks_end_with_their_template(environment, tmp_path):
    with closing(Template("", environment)) as template:
        fork = template.start("program", ["wait"], tmp_path / "log")
    assert not alive(fork.pid)


def test_the_processor_time_of_an_ended_fork_counts(template, tmp_path):
    before_s = processor_time_s(template.pid)
    assert template.start("program", ["work"], tmp_path / "log").wait() == 0
    assert processor_time_s(template.pid) - before_s >= 0.15
