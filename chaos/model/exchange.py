"""One HTTP request and its response."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote_to_bytes


class Wrong(Exception):
    """A response that violates the API's contract."""


class Request(NamedTuple):
    """`target` is the path as it is sent, with the query string."""

    method: str
    target: str
    headers: Mapping[str, str] = {}
    body: bytes = b""

    @property
    def names(self) -> tuple[str, ...]:
        """The decoded path segments after /v1. Bytes that are not UTF-8 become surrogates."""
        path = self.target.partition("?")[0].split("/")[2:]
        return tuple(unquote_to_bytes(each).decode("utf-8", "surrogateescape") for each in path)

    @property
    def query(self) -> list[tuple[str, str]]:
        text = self.target.partition("?")[2]
        return parse_qsl(text, keep_blank_values=True, errors="surrogateescape")


class Answer(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        try:
            return json.loads(self.body)
        except ValueError as error:
            raise Wrong(f"the answer is not JSON: {self.body[:200]!r}") from error

    @property
    def lines(self) -> list[Any]:
        return [json.loads(line) for line in self.body.splitlines()]

    @property
    def problem(self) -> str:
        """The slug of the problem type; empty for a success, and for the outcomes of a load or batch."""
        if self.status < 400 or self.body.startswith((b'{"line":', b'{"done":', b'{"outcomes":')):
            return ""
        return str(self.json["type"]).removeprefix("urn:stele:problem:")

    def shown(self) -> str:
        """One line with the status and the important parts of the body."""
        if self.problem:
            return f"{self.status} {self.problem}: {self.json['detail'][:200]}"
        text = self.body[:600].decode("utf-8", "replace").strip().replace("\n", " ⏎ ")
        return f"{self.status} {text}".strip()
