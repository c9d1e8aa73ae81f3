"""Encrypting and decrypting files at the edges of age's chunks."""

import io
import random
import tracemalloc

import pytest

from stele.encryption import DecryptionFailed
from stele.encryption.keys import temporary_keys
from stele.encryption.streams import decrypting, encrypting

CHUNK_SIZE_BYTES = 64 << 10
RECIPIENTS, IDENTITIES = temporary_keys()


@pytest.mark.parametrize("size_bytes", [0, 1, CHUNK_SIZE_BYTES, CHUNK_SIZE_BYTES + 1, 40 * CHUNK_SIZE_BYTES])
def test_only_a_whole_file_decrypts(size_bytes):
    plain, target = random.Random(1).randbytes(size_bytes), io.BytesIO()
    with encrypting(target, RECIPIENTS) as file:
        for at in range(0, size_bytes, 50_000):
            file.write(plain[at : at + 50_000])
    whole = target.getvalue()
    with decrypting(io.BytesIO(whole), IDENTITIES, "file") as file:
        assert file.read(size_bytes // 2) == plain[: size_bytes // 2]
        file.seek(0)
        assert file.read() == plain
    last_chunk_bytes = 16 + (size_bytes % CHUNK_SIZE_BYTES or min(size_bytes, CHUNK_SIZE_BYTES))
    for damaged in (whole[:-1], whole[:-last_chunk_bytes], whole[:40], whole + b"x"):
        with decrypting(io.BytesIO(damaged), IDENTITIES, "file") as file, pytest.raises(DecryptionFailed):
            file.read()


def test_a_failure_of_the_last_write_is_raised():
    with open("/dev/full", "wb", buffering=0) as full, pytest.raises(OSError, match="No space"):  # noqa: SIM117
        with encrypting(full, RECIPIENTS) as file:
            file.write(bytes(1000))


def test_memory_does_not_grow_with_the_file(tmp_path):
    tracemalloc.start()
    try:
        with (tmp_path / "file").open("w+b") as target:
            with encrypting(target, RECIPIENTS) as file:
                for _ in range(500):
                    file.write(bytes(CHUNK_SIZE_BYTES))
            target.seek(0)
            with decrypting(target, IDENTITIES, "file") as file:
                assert sum(map(len, iter(file.read1, b""))) == 500 * CHUNK_SIZE_BYTES
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()
