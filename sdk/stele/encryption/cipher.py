"""Encrypt or decrypt piece by piece, in a thread beside the caller's I/O.

pyrage converts a whole stream in one call, and ignores a failure of its last write. It therefore gets only
buffers in memory, and the caller reads and writes the files.
"""

from __future__ import annotations

import io
import threading
from collections.abc import Callable
from queue import SimpleQueue

from stele.encryption.errors import DecryptionFailed, EncryptionError, IdentityNeeded
from stele.encryption.keys import Identities, Recipients, pyrage

_PIECES_AHEAD_MAX = 4


class _Buffers:
    """A file object for pyrage, backed by queues. For each piece from `inputs`, it puts one in `outputs`."""

    def __init__(self) -> None:
        self.inputs: SimpleQueue[bytes | None] = SimpleQueue()
        """Input pieces. Empty bytes end the stream, and None abandons it."""
        self.outputs: SimpleQueue[bytes | BaseException | None] = SimpleQueue()
        """Output pieces, followed by None at the end, or by an exception."""
        self._piece = io.BytesIO()
        self._written: list[bytes] = []
        self._has_ended = False

    def read(self, size_bytes: int) -> bytes:
        data = self._piece.read(size_bytes)
        if data or self._has_ended:
            return data
        self._hand_over()
        piece = self.inputs.get()
        if piece is None:
            self.inputs.put(None)
            raise EOFError("abandoned")  # Without its last chunk, no reader takes the output for complete.
        self._piece, self._has_ended = io.BytesIO(piece), not piece
        return self._piece.read(size_bytes)

    def write(self, data: bytes) -> int:
        self._written.append(data)
        return len(data)

    def flush(self) -> None:
        pass

    def _hand_over(self) -> None:
        self.outputs.put(b"".join(self._written))
        self._written.clear()

    def run(self, convert: Callable[[_Buffers], None]) -> None:
        try:
            convert(self)
            self._hand_over()
            self.outputs.put(None if self._has_ended else OSError("there is data after the end"))
        except BaseException as error:  # A panic in Rust is not an Exception.
            self.outputs.put(error)


class Cipher:
    """Encrypts or decrypts one stream in the age format, in a background thread.

    The output lags behind the input by a few pieces. The caller must close the cipher.
    """

    def __init__(
        self, convert: Callable[[_Buffers], None], failure: Callable[[BaseException], EncryptionError]
    ) -> None:
        self._buffers, self._failure = _Buffers(), failure
        self._ahead = 0
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._buffers.run, args=(convert,), name="age", daemon=True)
        self._thread.start()

    @classmethod
    def encrypting(cls, recipients: Recipients) -> Cipher:
        age = pyrage()
        return cls(
            lambda file: age.encrypt_io(file, file, list(recipients.keys)),
            lambda error: EncryptionError(f"cannot encrypt: {error}"),
        )

    @classmethod
    def decrypting(cls, identities: Identities, name: str) -> Cipher:
        """A cipher that decrypts with `identities`. `name` names the file in errors."""
        age = pyrage()

        def failure(error: BaseException) -> EncryptionError:
            if "No matching keys" in str(error):
                return IdentityNeeded(
                    f"no given identity opens {name}: it is encrypted for other recipients, or its header "
                    "is damaged"
                )
            return DecryptionFailed(f"{name} cannot be decrypted, because it was cut or altered ({error})")

        return cls(lambda file: age.decrypt_io(file, file, list(identities.keys)), failure)

    def update(self, piece: bytes) -> bytes:
        """Queue `piece` for the worker, and return any output due from prior ones. Raises EncryptionError."""
        if piece:
            self._buffers.inputs.put(piece)
            self._ahead += 1
        if self._ahead <= _PIECES_AHEAD_MAX:
            return b""
        self._ahead -= 1
        return self._output() or b""

    def finish(self) -> bytes:
        """End the input, and return the remaining output. Raises EncryptionError."""
        self._buffers.inputs.put(b"")
        return b"".join(iter(self._output, None))

    def _output(self) -> bytes | None:
        found = self._error or self._buffers.outputs.get()
        if isinstance(found, BaseException):
            self._error = found
            raise self._failure(found) from found
        return found

    def close(self) -> None:
        """Stop the worker thread, without finalizing the output."""
        self._buffers.inputs.put(None)
        self._thread.join()
