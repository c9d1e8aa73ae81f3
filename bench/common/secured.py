"""Nodes with the settings of `steled init`, each on a loopback address of its own."""

import asyncio
import os
import ssl
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from bench.common.code import Code
from bench.common.nodes import CommandFailed, Node
from bench.common.stores import LOG_KEY


async def init(
    code: Code, files: Path, numbers: Iterable[int], *options: object, clock: Mapping[str, str] | None = None
) -> None:
    """Run `steled init` for these nodes. Raises CommandFailed."""
    nodes = (f"n{each},zone-n{each},{_host(each)}" for each in numbers)
    arguments = map(str, ("init", "--out", files, "--config-dir", files, *options, *nodes))
    kept = {name: value for name, value in os.environ.items() if not name.startswith("STELE")}
    done = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, "-P", "-m", "node.cli.main", *arguments],
        env=kept | {"PYTHONPATH": code.python_path, **(clock or {})},
        capture_output=True,
    )
    if done.returncode:
        raise CommandFailed(f"steled init: {done.stderr.decode()}")


def _host(number: int) -> str:
    return f"127.0.0.{number + 1}"


class SecuredNode(Node):
    """A node for which `init` has written into `files`. It replicates over mutual TLS.

    With a `token`, which its commands and clients use, it has access control.
    """

    def __init__(
        self,
        code: Code,
        files: Path,
        number: int,
        token: str | None,
        port: int | None = None,
        *,
        https: bool = False,
    ) -> None:
        """`port` is the first of the cluster's ports. By default, the node takes free ones."""
        name, ports = f"n{number}", (port + 2 * number, port + 2 * number + 1) if port else (0, 0)
        super().__init__(code, files.parent / name, files / LOG_KEY, name, ports, host=_host(number))
        self.files = files
        tls = ssl.create_default_context(cafile=files / "ca.pem") if https else None
        self.http = replace(self.http, tls=tls, token=token)

    def settings(self) -> dict[str, object]:
        settings = tomllib.loads((self.files / f"{self.id}.toml").read_text())
        if self.http.tls is None:
            settings = {name: value for name, value in settings.items() if not name.startswith("http_")}
        if self.http.token is None:
            del settings["access_control"], settings["first_token"]
        return settings | super().settings() | {"http_host": self.http.host, "insecure": False}

    def environment(self, code: Code) -> dict[str, str]:
        token = {} if self.http.token is None else {"STELE_TOKEN": self.http.token}
        return super().environment(code) | {"STELE_CA_FILE": str(self.files / "ca.pem")} | token
