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
_SIGNED_TOKEN = re.compile(r"[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*")
# It also matches without dots, so that a long word is read once.
_ENCODED_JSON = re.compile(r"ey[AJ][A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]{16,})?")


def is_sign_in_token(token: str) -> bool:
    """Whether text has the form of a JSON Web Token, as an OpenID provider issues them."""
    return not token.startswith("stele_") and _SIGNED_TOKEN.fullmatch(token) is not None


def new_token() -> str:
    """Generate a random token."""
    return f"stele_{secrets.token_hex(_KEY_ID_SIZE_BYTES)}_{secrets.token_hex(_SECRET_SIZE_BYTES)}"


def key_id_of(token: str) -> str | None:
    """The public part of a token; None for malformed text."""
    found = _TOKEN.fullmatch(token)
    return None if found is None else found[1]


def without_secrets(text: str) -> str:
    """Redact the secrets in a text: API tokens keep only their key id, and sign-in tokens are masked."""
    text = _ENCODED_JSON.sub(lambda found: "eyJ..." if found[1] else found[0], text)
    return _TOKEN.sub(r"stele_\1_...", text)


def token_hash(token: str) -> str:
    """The hash that the cluster stores.

    A token has 256 random bits, so it needs no slow hash.
    """
    return sha256(token.encode("utf-8", "replace")).hexdigest()
