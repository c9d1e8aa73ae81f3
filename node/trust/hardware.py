"""Signs with keys that may be in hardware, without blocking the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from stele.format.cosignature import Cosigner
from stele.format.note import SigningKey
from stele.hardware import HardwareKey, HardwareKeyError
from stele.hardware.key import SEED_MESSAGE

T = TypeVar("T")

TOKEN_CHECK_S = 10.0
"""How often each key in hardware must sign, so that a missing HSM is noticed."""

_thread = ThreadPoolExecutor(1, "token")
"""A separate thread, so that an HSM that hangs does not delay syncs of the disk."""


async def sign_with(signers: Iterable[SigningKey | Cosigner], work: Callable[[], T]) -> T:
    """Run `work`, which signs with these keys, on a thread if one is in hardware.

    Otherwise, nothing is awaited. Raises HardwareKeyError, and what `work` raises.
    """
    if any(isinstance(each.private_key, HardwareKey) for each in signers):
        return await asyncio.get_running_loop().run_in_executor(_thread, work)
    return work()


async def watch_tokens(keys: Callable[[], Iterable[object]]) -> None:
    """Test the keys in hardware regularly. `failures` lists those that cannot sign."""
    while True:
        for key in keys():
            if isinstance(key, HardwareKey):
                try:
                    await asyncio.get_running_loop().run_in_executor(_thread, key.make_seed)
                except HardwareKeyError:
                    continue  # The key keeps the reason.
        await asyncio.sleep(TOKEN_CHECK_S)


def is_failing(key: object) -> bool:
    """Whether a key is in hardware, and its last signature failed."""
    return isinstance(key, HardwareKey) and key.failure is not None


def failures(keys: Iterable[object]) -> list[str]:
    """Why keys in hardware cannot sign at present, without duplicates."""
    found = [key.failure for key in keys if isinstance(key, HardwareKey) and key.failure]
    return [f"cannot sign: {each}" for each in dict.fromkeys(found)]


def log_secret(log_key: Ed25519PrivateKey | None, purpose: bytes) -> bytes | None:
    """Derive a secret of 32 bytes from the log's key, for one purpose.

    Only the nodes can derive it. None while this node lacks the log's key, or has not reached its HSM.
    """
    return next(log_secrets(log_key, purpose), None)


def log_secrets(log_key: Ed25519PrivateKey | None, purpose: bytes) -> Iterator[bytes]:
    """Derive secrets for `purpose` from the cluster's checkpoint signing key.

    The first secret is for this node's own use. If the key is in a file, a second follows: the secret of a
    node that has the same key in an HSM. An HSM hides the key's bytes, so that node derives from a signature.
    """
    if isinstance(log_key, HardwareKey):
        if log_key.seed is not None:
            yield _derive(log_key.seed, purpose)
    elif log_key is not None:
        yield _derive(log_key.private_bytes_raw(), purpose)
        yield _derive(log_key.sign(SEED_MESSAGE), purpose)


def _derive(seed: bytes, purpose: bytes) -> bytes:
    return HKDF(SHA256(), 32, salt=None, info=purpose).derive(seed)
