"""The documents of puts and bulk loads, and their table."""

import hashlib
import json
from typing import Final

from bench import limits
from bench.common.connection import request

LEDGER, TABLE = "bench", "transfers"
TABLE_PATH = f"/v1/ledgers/{LEDGER}/tables/{TABLE}"
BULK_PATH = f"/v1/ledgers/{LEDGER}/bulk?table={TABLE}"

DOCUMENT: Final[dict[str, object]] = {
    "amount_cents": 1299500,
    "at": "2026-11-23T13:35:31Z",
    "currency": "EUR",
    "from": "DE89370400440532013000",
    "note": "invoice 2026-11-0042, second instalment",
    "status": "booked",
    "to": "FR1420041010050500013M02606",
}
DOCUMENT_BYTES: Final = json.dumps(DOCUMENT, separators=(",", ":"), sort_keys=True).encode()
"""About 200 bytes."""
OWN_KEY: Final = "{key}"
"""In a document, this text is replaced by the document's key."""

_CURRENCIES = (b"EUR", b"USD", b"CHF", b"GBP")
_STATES = (b"booked", b"pending", b"cancelled", b"returned")


def key(number: int) -> str:
    return f"transfer-{number:08d}"


def put(number: int) -> bytes:
    return request("PUT", f"{TABLE_PATH}/documents/{key(number)}", DOCUMENT_BYTES)


def puts() -> list[bytes]:
    return [put(number) for number in range(limits.KEYS)]


def random_document(number: int, variant: int = 0) -> tuple[bytes, bytes]:
    """The random key of a document, and about 100 bytes of JSON. Another `variant` has other contents."""
    own = hashlib.blake2b(b"%d" % number, digest_size=12).hexdigest().encode()
    drawn = hashlib.blake2b(b"%d %d" % (number, variant), digest_size=32).digest()
    data = b'{"account":"DE%010d","amount_cents":%d,"currency":"%b","note":"%b","status":"%b"}' % (
        int.from_bytes(drawn[:4]),
        int.from_bytes(drawn[4:7]),
        _CURRENCIES[drawn[7] % len(_CURRENCIES)],
        drawn[10 : 11 + drawn[8] % 8].hex().encode(),
        _STATES[drawn[9] % len(_STATES)],
    )
    return own, data
