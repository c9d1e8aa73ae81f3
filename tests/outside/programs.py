"""Other people's programs, at the versions that each go.mod and pom.xml pins.

`python -m tests.outside.programs [NAME…]` downloads and builds them into var/programs.
Tests download nothing.
"""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.house.tree import ROOT
from tests.required import lacking

BUILT = ROOT / "var" / "programs"
LIGHT_JVM = "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"
"""Options that save a short-lived JVM processor time."""
_HERE = Path(__file__).parent
_BUILD_TIMEOUT_S = 1_800


def program(name):
    """The folder with a Go module's commands, or with a Maven project's dependencies."""
    if not _is_current(name):
        lacking(f"needs {name}: run python -m tests.outside.programs {name}")
    return BUILT / name


def _sources():
    pins = [*_HERE.glob("go/*/go.mod"), *_HERE.glob("java/*/pom.xml"), *ROOT.glob("examples/*/pom.xml")]
    return {each.parent.name: each.parent for each in pins}


def _digest(name):
    source = _sources()[name]
    pattern = "*" if source.is_relative_to(_HERE) else "pom.xml"  # An example's test compiles its sources.
    files = sorted(each for each in source.rglob(pattern) if each.is_file())
    return hashlib.sha256(b"".join(each.read_bytes() for each in files)).hexdigest()


def _is_current(name):
    stamp = BUILT / f"{name}.sha256"
    return stamp.exists() and stamp.read_text() == _digest(name)


def build(name):
    source, target = _sources()[name], BUILT / name
    (BUILT / f"{name}.sha256").unlink(missing_ok=True)
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    if (source / "go.mod").exists():
        # "tool" stands for the commands of other modules that go.mod names.
        patterns = [*(["./..."] if any(source.rglob("*.go")) else []), "tool"]
        command = ["go", "build", "-o", f"{target}/", *patterns]
    else:
        command = ["mvn", "-B", "-q", "dependency:copy-dependencies", f"-DoutputDirectory={target}"]
    environment = {**os.environ, "CGO_ENABLED": "0"}  # conda-forge's Go looks for a C compiler of its own.
    subprocess.run(command, cwd=source, env=environment, check=True, timeout=_BUILD_TIMEOUT_S)
    (BUILT / f"{name}.sha256").write_text(_digest(name))


if __name__ == "__main__":
    for wanted in sys.argv[1:] or sorted(_sources()):
        if not _is_current(wanted):
            print(f"building {wanted}", flush=True)
            build(wanted)
