"""A client that sends any messages, and returns what it is sent in a form that can be compared."""

import socket
import struct

from pygwire import messages as pg

_DECODED = {"E": pg.ErrorResponse, "N": pg.NoticeResponse}


class Frontend:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=30)
        self._input = self.socket.makefile("rb")
        self.key = b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._input.close()
        self.socket.close()

    def log_in(self, database, user="postgres", version=3 << 16, **parameters):
        texts = [each for pair in {"user": user, "database": database, **parameters}.items() for each in pair]
        content = "".join(each + "\0" for each in texts).encode() + b"\0"
        return self.exchange(struct.pack("!II", len(content) + 8, version) + content)

    def send(self, *messages):
        self.socket.sendall(
            b"".join(each if isinstance(each, bytes) else each.to_wire() for each in messages)
        )

    def exchange(self, *messages):
        """The responses up to ReadyForQuery, or to the end of the connection."""
        self.send(*messages)
        found = []
        while not found or found[-1][0] not in ("Z", "closed"):
            found.append(self.receive())
        return found

    def query(self, text):
        return self.exchange(pg.Query(text))

    def receive(self):
        try:
            header = self._input.read(5)
        except ConnectionResetError:
            header = b""
        if not header:
            return ("closed",)
        kind, content = chr(header[0]), self._input.read(int.from_bytes(header[1:]) - 4)
        if kind in _DECODED:
            fields = _DECODED[kind].decode(memoryview(content)).fields
            return kind, fields["S"], fields["C"]
        if kind == "T":
            fields = pg.RowDescription.decode(memoryview(content)).fields
            return kind, *[(f.name, f.type_oid, f.type_size, f.type_modifier, f.format_code) for f in fields]
        if kind == "D":
            return kind, *pg.DataRow.decode(memoryview(content)).columns
        if kind == "K":
            self.key = content
        return kind, content

    def cancel(self):
        with Frontend(self.socket.getpeername()[1]) as other:
            assert other.exchange(struct.pack("!II", 16, 80877102) + self.key) == [("closed",)]


def errors(responses):
    return [each[2] for each in responses if each[0] == "E"]


def rows(responses):
    return [each[1:] for each in responses if each[0] == "D"]
