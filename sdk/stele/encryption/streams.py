"""File objects that encrypt and decrypt, with bounded memory."""

from __future__ import annotations

import io
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import IO, Any, Protocol

from stele.encryption.cipher import Cipher
from stele.encryption.keys import Identities, Recipients

AGE_STARTS = (b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE-----")
"""What an encrypted file begins with."""

_PIECE_SIZE_BYTES = 256 << 10


class Writable(Protocol):
    """The part of a file object that exports use."""

    def write(self, data: bytes, /) -> int: ...

    def flush(self) -> None: ...


class _Encrypting:
    def __init__(self, target: Writable, cipher: Cipher) -> None:
        self._target, self._cipher = target, cipher
        self._pending = bytearray()

    def write(self, data: bytes, /) -> int:
        self._pending += data
        if len(self._pending) >= _PIECE_SIZE_BYTES:
            self.flush()
        return len(data)

    def flush(self) -> None:
        piece, self._pending = bytes(self._pending), bytearray()
        self._write_all(self._cipher.update(piece))

    def finish(self) -> None:
        self.flush()
        self._write_all(self._cipher.finish())

    def _write_all(self, data: bytes) -> None:
        while data:  # An unbuffered file takes only a part when its disk fills up.
            data = data[self._target.write(data) :]


@contextmanager
def encrypting(target: Writable, recipients: Recipients | None) -> Iterator[Writable]:
    """A file that encrypts into `target`; without recipients, `target` itself.

    After an exception the output lacks its end, so that decryption fails.
    """
    if not recipients:
        yield target
        return
    with closing(Cipher.encrypting(recipients)) as cipher:
        file = _Encrypting(target, cipher)
        yield file
        file.finish()


def decrypted(pieces: Iterable[bytes], identities: Identities, name: str) -> Generator[bytes, None, None]:
    """Yield the plaintext in pieces. The plaintext is complete only if the iteration ends without error.

    Raises IdentityNeeded and DecryptionFailed.
    """
    with closing(Cipher.decrypting(identities, name)) as cipher:
        yield from filter(None, map(cipher.update, pieces))
        yield from filter(None, [cipher.finish()])


class _Decrypting(io.RawIOBase):
    def __init__(self, source: IO[bytes], identities: Identities, name: str) -> None:
        self._source, self._identities, self._name = source, identities, name
        self._begin()

    def _begin(self) -> None:
        pieces = iter(partial(self._source.read, _PIECE_SIZE_BYTES), b"")
        self._pieces = decrypted(pieces, self._identities, self._name)
        self._piece, self._position = io.BytesIO(), 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        count = self._piece.readinto(buffer)
        if not count:
            self._piece = io.BytesIO(next(self._pieces, b""))
            count = self._piece.readinto(buffer)
        self._position += count
        return count

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        if (offset, whence) != (0, io.SEEK_SET):
            raise io.UnsupportedOperation("an encrypted file can only be rewound")
        self._pieces.close()
        self._source.seek(0)
        self._begin()
        return 0

    def close(self) -> None:
        self._pieces.close()
        super().close()


def decrypting(source: IO[bytes], identities: Identities, name: str) -> io.BufferedReader:
    """The plaintext of `source` as a file, which must be closed. Reading raises as `decrypted`."""
    return io.BufferedReader(_Decrypting(source, identities, name))
