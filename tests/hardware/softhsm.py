"""Tokens of SoftHSM, Debian's PKCS#11 token in software, that can be taken out, put back and made to hang."""

from __future__ import annotations

import contextlib
import itertools
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

MODULE = next(Path("/usr/lib").glob("**/libsofthsm2.so"), None)
PIN = "correct-horse"

_numbers = itertools.count()


def lossy_module(folder: Path, outage: Path) -> Path:
    """Build lossy_module.c, which fails once the file `outage` exists."""
    # A library is initialized once per process, so the wrapper needs its own copy of SoftHSM.
    copy, built = shutil.copy(str(MODULE), folder), folder / "lossy.so"
    source = Path(__file__).with_name("lossy_module.c")
    defines = [f'-DSOFTHSM="{copy}"', f'-DOUTAGE="{outage}"']
    subprocess.run(["cc", "-shared", "-fPIC", *defines, "-o", built, source, "-ldl"], check=True)
    return built


class SoftHsm:
    """All tokens of a test process, in a folder."""

    def __init__(self, folder: Path) -> None:
        self._tokens = folder / "tokens"
        self._tokens.mkdir()
        self._folders: dict[str, Path] = {}
        self.settings = folder / "softhsm2.conf"
        self.settings.write_text(f"directories.tokendir = {self._tokens}\nobjectstore.backend = file\n")
        self.pin_file = folder / "pin"
        self.pin_file.write_text(f"{PIN}\n")
        self.pin_file.chmod(0o600)

    def token(self) -> str:
        """The label of a new token."""
        label = f"token{next(_numbers)}"
        command = [
            "softhsm2-util",
            "--init-token",
            "--free",
            "--label",
            label,
            "--pin",
            PIN,
            "--so-pin",
            "12345678",
        ]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)  # pytest shows standard error.
        [self._folders[label]] = set(self._tokens.iterdir()) - set(self._folders.values())
        return label

    def import_key(self, token: str, label: str, path: Path) -> str:
        """Copy the key in a PEM file into a token; return its URI."""
        where = ["--token", token, "--label", label, "--id", label.encode().hex(), "--pin", PIN]
        subprocess.run(["softhsm2-util", "--import", path, *where], check=True, capture_output=True)
        return self.uri(token, label)

    def uri(self, token: str, label: str, pin_source: str | None = None) -> str:
        source = pin_source or f"file:{self.pin_file}"
        return f"pkcs11:token={token};object={label}?module-path={MODULE}&pin-source={source}"

    @contextlib.contextmanager
    def taken_out(self, label: str | None = None) -> Iterator[None]:
        """Remove the token with this label meanwhile, or all tokens."""
        folder = self._tokens if label is None else self._folders[label]
        away = self._tokens.with_name("away")
        folder.rename(away)
        self._tokens.mkdir(exist_ok=True)
        try:
            yield
        finally:
            away.replace(folder)

    @contextlib.contextmanager
    def hanging(self) -> Iterator[None]:
        """No token answers meanwhile: another process holds the locks of their files."""
        files = [str(each) for each in self._tokens.glob("*/*") if each.is_file()]
        hold = (
            "import fcntl, sys\n"
            "files = [open(each, 'r+b') for each in sys.argv[1:]]\n"
            "for each in files: fcntl.lockf(each, fcntl.LOCK_EX)\n"
            "print('held', flush=True)\n"
            "sys.stdin.read()\n"
        )
        command = [sys.executable, "-c", hold, *files]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdin is not None
            assert holder.stdout is not None
            assert holder.stdout.readline() == b"held\n"
            try:
                yield
            finally:
                holder.stdin.close()
                holder.wait()
