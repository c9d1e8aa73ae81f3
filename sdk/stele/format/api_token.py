"""API tokens: `stele_<key id>_<secret>`, 8 and 32 random bytes in hex.

The client generates the token and sends only its SHA-256 to the cluster, so no answer, log or journal can
contain the secret.
"""

from __future__ import annotations

import re
import secrets
from hashlib import sha256

_KEY_ID_SIZE_BYTES = 8
_SECRET_SIZE_BYTES = 32

KEY_ID_PATTERN = f"[0-9a-f]{{{2 * _KEY_ID_SIZE_BYTES}}}"
HASH_PATTERN = "[0-9a-f]{64}"

_TOKEN = re.compile(f"stele_({KEY_ID_PATTERN})_[0-9a-f]{{{2 * _SECRET_SIZE_BYTES}}}")


def new_token() -> str:
    """Generate a random token."""
    return f"stele_{secrets.token_hex(_KEY_ID_SIZE_BYTES)}_{secrets.token_hex(_SECRET_SIZE_BYTES)}"


def key_id_of(token: str) -> str | None:
    """The public part of a token; None for malformed text."""
    found = _TOKEN.fullmatch(token)
    return None if found is None else found[1]


def without_secrets(text: str) -> str:
    """The text with only the key ids of the tokens in it."""
    return _TOKEN.sub(r"stele_\1_...", text)


def token_hash(token: str) -> str:
    """The hash that the cluster stores.

    A token has 256 random bits, so it needs no slow hash.
    """
    return sha256(token.encode("utf-8", "replace")).hexdigest()
