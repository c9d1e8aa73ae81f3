"""Names of keys in hardware: `pkcs11:` URIs (RFC 7512)."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from string import whitespace
from typing import Final, Self
from urllib.parse import quote, unquote_to_bytes

from stele.common.files import NotPrivate, read_private
from stele.common.text import NotText, decode
from stele.hardware.errors import KeyRefused, KeyUriInvalid

_SCHEME: Final = "pkcs11:"
_PIN_SIZE_BYTES_MAX: Final = 1 << 10
_TEXTS: Final = {"token": "token", "serial": "serial", "object": "label"}
"""Maps the text attributes of a `pkcs11:` URI to the fields of KeyUri."""

_percent_encoded = re.compile(r"(?:[A-Za-z0-9\-._~:\[\]@!$'()*+,=&/?|]|%[0-9A-Fa-f]{2})*").fullmatch


def is_key_uri(text: object) -> bool:
    """Whether a setting is the URI of a key in hardware rather than a file.

    Leading spaces and quotes are ignored, so that `KeyUri.parse` gets to reject them. Otherwise the mistyped
    URI would count as a file name, and a new key would be generated in that file.
    """
    return str(text).lstrip(whitespace + "\"'").lower().startswith(_SCHEME)


@dataclass(frozen=True, kw_only=True)
class KeyUri:
    """Locates a key.

    It names the token, its PKCS#11 module, and the source of the token's PIN.
    """

    module_path: str
    token: str | None = None
    serial: str | None = None
    label: str | None = None
    id: bytes | None = None
    pin_source: str | None = None
    """`file:PATH` or `env:NAME`; None for a token without a PIN."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a URI such as `pkcs11:token=T;object=LABEL?module-path=FILE&pin-source=file:PATH`.

        The path may also have `serial`, `id` and `type`. A PIN in the URI itself (`pin-value`) is refused.
        Raises KeyUriInvalid.
        """
        if not text.lower().startswith(_SCHEME):
            raise KeyUriInvalid(f"{text[:64]!r} does not begin with {_SCHEME}")
        path, _, query = text[len(_SCHEME) :].partition("?")
        found: dict[str, str | bytes | None] = {}
        for name, value in (*_attributes(path, ";"), *_attributes(query, "&")):
            field, decode = _FIELDS.get(name, (None, bytes))
            if name == "pin-value":
                raise KeyUriInvalid(
                    "pin-value: a PIN does not belong in a URI, which logs and process lists show; name "
                    "its file, pin-source=file:PATH, or an environment variable, pin-source=env:NAME"
                )
            if field is None:
                known = ", ".join(_FIELDS)
                raise KeyUriInvalid(f"{name[:64]!r} is not a supported attribute: {known}")
            if field in found:
                raise KeyUriInvalid(f"{name} is there twice")
            found[field] = decode(value)
        found.pop("type", None)
        if "module_path" not in found:
            raise KeyUriInvalid(
                "module-path is missing: the file of the PKCS#11 module, as in ?module-path=FILE"
            )
        uri = cls(**found)  # type: ignore[arg-type]  # _FIELDS has the type of each field.
        if uri.pin_source is not None and not uri.pin_source.startswith(("file:", "env:", "/")):
            raise KeyUriInvalid("pin-source: give file:PATH or env:NAME")
        return uri

    def __str__(self) -> str:
        path = [f"{name}={quote(value, safe='')}" for name, value in self._path() if value is not None]
        query = [f"module-path={quote(self.module_path, safe='/')}"]
        if self.pin_source is not None:
            query.append(f"pin-source={quote(self.pin_source, safe='/:')}")
        return f"{_SCHEME}{';'.join(path)}?{'&'.join(query)}"

    def _path(self) -> list[tuple[str, str | bytes | None]]:
        texts: list[tuple[str, str | bytes | None]] = [
            (name, getattr(self, to)) for name, to in _TEXTS.items()
        ]
        return [*texts, ("id", self.id)]

    def names(self, other: KeyUri) -> bool:
        """Whether `other` has all attributes that this URI states."""
        said = ("token", "serial", "label", "id")
        return all(getattr(self, each) in (None, getattr(other, each)) for each in said)

    @property
    def shown(self) -> str:
        """The key's label or id, and its token, for messages."""
        key = self.label or (self.id.hex() if self.id else "any")
        return f"key {key!r} of token {self.token or self.serial or 'any'!r}"

    def pin(self) -> str | None:
        """The PIN, read from `pin_source` every time.

        Raises KeyRefused when it is missing there.
        """
        source = self.pin_source
        if source is None:
            return None
        if source.startswith("env:"):
            name = source.removeprefix("env:")
            if name not in os.environ:
                raise KeyRefused(f"pin-source: there is no environment variable {name}")
            return os.environ[name]
        try:
            content = decode(read_private(Path(source.removeprefix("file:")), _PIN_SIZE_BYTES_MAX))
        except (NotPrivate, NotText) as error:
            raise KeyRefused(f"pin-source: {error}") from error
        return content.rstrip("\r\n")


def _attributes(text: str, separator: str) -> list[tuple[str, bytes]]:
    """Parse a URI's `name=value` attributes, and percent-decode the values. Raises KeyUriInvalid."""
    found = []
    for each in text.split(separator) if text else ():
        name, equals, value = each.partition("=")
        if not equals or not _percent_encoded(value):
            raise KeyUriInvalid(f"{name[:64]!r} is not of the form name=value, percent-encoded")
        found.append((name, unquote_to_bytes(value)))
    return found


def _text(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError as error:
        raise KeyUriInvalid("a value is not UTF-8") from error


_FIELDS: Final[dict[str, tuple[str, Callable[[bytes], str | bytes]]]] = {
    **{name: (field, _text) for name, field in _TEXTS.items()},
    "id": ("id", bytes),
    "type": ("type", _text),
    "module-path": ("module_path", _text),
    "pin-source": ("pin_source", _text),
}
