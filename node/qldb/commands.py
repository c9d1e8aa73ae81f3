"""Requests and answers of the session: JSON with Ion values inside."""

from __future__ import annotations

import base64
import binascii
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from node import limits
from node.api.edge.answers import WholeAnswer
from node.qldb.errors import QldbError

MEDIA_TYPE = "application/x-amz-json-1.0"
TARGET = "QLDBSession.SendCommand"

_Token = Annotated[str, Meta(max_length=1024)]


class Value(msgspec.Struct, frozen=True, rename="pascal"):
    ion_binary: str | None = None
    ion_text: str | None = None

    def ion(self) -> bytes | str:
        """The value as binary Ion or Ion text, which is not checked. Raises QldbError."""
        if self.ion_binary is None:
            return self.ion_text or ""
        try:
            return base64.b64decode(self.ion_binary, validate=True)
        except binascii.Error as error:
            raise QldbError("BadRequestException", f"IonBinary is not base64: {error}") from error


class StartSession(msgspec.Struct, frozen=True, rename="pascal"):
    ledger_name: str


class ExecuteStatement(msgspec.Struct, frozen=True, rename="pascal"):
    transaction_id: str
    statement: Annotated[str, Meta(min_length=1, max_length=limits.QLDB_STATEMENT_LENGTH_MAX)]
    parameters: tuple[Value, ...] | None = None


class FetchPage(msgspec.Struct, frozen=True, rename="pascal"):
    transaction_id: str
    next_page_token: _Token


class CommitTransaction(msgspec.Struct, frozen=True, rename="pascal"):
    transaction_id: str
    commit_digest: str


class Nothing(msgspec.Struct, frozen=True):
    """A command without members."""


class Request(msgspec.Struct, frozen=True, rename="pascal"):
    session_token: _Token | None = None
    start_session: StartSession | None = None
    start_transaction: Nothing | None = None
    execute_statement: ExecuteStatement | None = None
    fetch_page: FetchPage | None = None
    commit_transaction: CommitTransaction | None = None
    abort_transaction: Nothing | None = None
    end_session: Nothing | None = None

    @property
    def command(self) -> Any:
        """The request's command."""
        return next(
            getattr(self, name) for name in self.__struct_fields__[1:] if getattr(self, name) is not None
        )


_decode = msgspec.json.Decoder(Request).decode


def parse_request(body: bytes) -> Request:
    """Decode a request, which must have one command. Raises QldbError."""
    try:
        request = _decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise QldbError("BadRequestException", f"the request cannot be read: {error}") from error
    given = [name for name in request.__struct_fields__[1:] if getattr(request, name) is not None]
    if len(given) != 1:
        raise QldbError("BadRequestException", f"a request must have one command, not {len(given)}")
    if (request.start_session is None) == (request.session_token is None):
        raise QldbError("BadRequestException", "every command except StartSession needs SessionToken")
    return request


def page(rows: list[bytes], next_token: str | None) -> dict[str, Any]:
    """Encode a page. Rows are binary Ion in base64."""
    found: dict[str, Any] = {"Values": [{"IonBinary": row.decode()} for row in rows]}
    if next_token is not None:
        found["NextPageToken"] = next_token
    return found


def answer(command: str, members: dict[str, Any], started_s: float, now_s: float) -> WholeAnswer[Any]:
    """Encode the response to a session command: `{command: {…members, TimingInformation}}`."""
    timing = {"ProcessingTimeMilliseconds": int((now_s - started_s) * 1000)}
    body = msgspec.json.encode({command: {**members, "TimingInformation": timing}})
    return WholeAnswer(body, 200, {"Content-Type": MEDIA_TYPE})
