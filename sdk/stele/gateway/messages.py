"""Decodes the messages of clients.

pygwire only encodes ours: its decoders accept negative lengths, by which a Bind could fill the memory.
"""

from __future__ import annotations

from pygwire.messages import Bind, Close, Describe, Execute, Flush, Parse, Query, Sync

from stele.gateway.errors import PROTOCOL_VIOLATION, Fatal, Refusal, unsupported

Message = Query | Parse | Bind | Describe | Execute | Close | Sync | Flush


class Fields:
    """Reads the fields of a message or binary value. Raises Refusal with `sqlstate` beyond its end."""

    def __init__(self, content: bytes, sqlstate: str = PROTOCOL_VIOLATION) -> None:
        self._content, self._at, self._sqlstate = content, 0, sqlstate

    def take(self, size_bytes: int) -> bytes:
        start, self._at = self._at, self._at + size_bytes
        if size_bytes < 0 or self._at > len(self._content):
            raise Refusal(self._sqlstate, "insufficient data left in message")
        return self._content[start : self._at]

    def integer(self, size_bytes: int, *, signed: bool = False) -> int:
        return int.from_bytes(self.take(size_bytes), signed=signed)

    def integers(self, size_bytes: int) -> list[int]:
        """Read a 2-byte count, and then that many integers of `size_bytes` each."""
        return [self.integer(size_bytes) for _ in range(self.integer(2))]

    def value(self) -> bytes | None:
        size_bytes = self.integer(4, signed=True)
        return None if size_bytes == -1 else self.take(size_bytes)

    def text(self) -> str:
        found = self.take(self._content.find(0, self._at) - self._at)
        self._at += 1
        return text_of(found)

    def end(self) -> None:
        if self._at != len(self._content):
            raise Refusal(self._sqlstate, "invalid message format")


def text_of(content: bytes) -> str:
    """Decode UTF-8. Raises Refusal for invalid bytes or a NUL."""
    try:
        if 0 not in content:
            return content.decode()
    except UnicodeDecodeError:
        raise Refusal("22021", 'invalid byte sequence for encoding "UTF8"') from None
    raise Refusal("22021", 'invalid byte sequence for encoding "UTF8": 0x00')


def decode(kind: str, content: bytes) -> Message:
    """A message after the log-in. Raises Refusal, and Fatal for an unknown kind."""
    fields = Fields(content)
    message: Message
    match kind:
        case "Q":
            message = Query(fields.text())
        case "P":
            message = Parse(fields.text(), fields.text(), fields.integers(4))
        case "B":
            portal, statement, formats = fields.text(), fields.text(), fields.integers(2)
            values = [fields.value() for _ in range(fields.integer(2))]
            message = Bind(portal, statement, formats, values, fields.integers(2))
        case "D" | "C":
            target = fields.take(1)
            if target not in (b"S", b"P"):
                raise Refusal(PROTOCOL_VIOLATION, f"invalid subtype {target[0]} of a message")
            message = (Describe if kind == "D" else Close)(target.decode(), fields.text())
        case "E":
            message = Execute(fields.text(), max(0, fields.integer(4, signed=True)))
        case "S":
            message = Sync()
        case "H":
            message = Flush()
        case "F":
            raise unsupported("the fast-path function call")
        case _:
            raise Fatal(PROTOCOL_VIOLATION, f"invalid frontend message type {ord(kind)}")
    fields.end()
    return message


def is_valid(kind: str, content: bytes) -> bool:
    try:
        decode(kind, content)
    except Refusal:
        return False
    return True


def startup_parameters(content: bytes) -> dict[str, str]:
    """The parameters of a StartupMessage, which follow its version. Raises Refusal."""
    fields, found = Fields(content), {}
    while name := fields.text():
        found[name] = fields.text()
    fields.end()
    return found
