"""The file of --token-file, which may be replaced while a command runs."""

from __future__ import annotations

from pathlib import Path

from stele.cli.process.exits import InputError, complain
from stele.client import Invalid
from stele.client.transport.credentials import checked_token
from stele.common.files import NotPrivate, read_private
from stele.common.text import NotText, restored

_SIZE_BYTES_MAX = 32 << 10


class TokenFile:
    """A callable that returns the API token currently in a file.

    The constructor raises InputError or Invalid if the file is unreadable or its token is malformed.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._is_regular = path.is_file()  # A pipe can be read only once.
        self._token = checked_token(self._read())
        self._has_warned = False

    def __call__(self) -> str:
        if self._is_regular:
            try:
                self._token, self._has_warned = checked_token(self._read()), False
            except (InputError, Invalid) as error:
                # The file may be missing or empty for a moment while it is replaced.
                if not self._has_warned:
                    complain(f"warning: using the former token of {self._path}: {error}")
                self._has_warned = True
        return self._token

    def _read(self) -> str:
        try:
            return restored(read_private(self._path, _SIZE_BYTES_MAX))
        except NotPrivate as error:
            raise InputError(str(error)) from error
        except NotText as error:
            raise InputError(f"{self._path}: {error}") from error
