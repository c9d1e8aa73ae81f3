"""Build text codecs by querying PostgreSQL, for encodings that Python lacks or decodes differently."""

from __future__ import annotations

import codecs
import re
from typing import TYPE_CHECKING

from psycopg2.extensions import connection as Connection

if TYPE_CHECKING:
    from typing_extensions import Buffer

PLANES = {
    "EUC_JIS_2004": [b"\x8f"],
    "EUC_JP": [b"\x8f"],
    "EUC_KR": [],
    "EUC_TW": [bytes((0x8E, plane)) for plane in range(0xA1, 0xA8)],
}
"""The prefixes that each encoding can have before the two bytes of a character."""

# Only PL/pgSQL can skip a character that has no conversion without an error in the server's log.
_CONVERSIONS = """
DO $$ DECLARE code bytea; utf8 bytea; own name := getdatabaseencoding(); entries text[];
BEGIN
    FOR code IN SELECT decode(head || to_hex(tail), 'hex')
        FROM unnest(%s) head, generate_series(161, 254) tail
    LOOP BEGIN
        utf8 := convert(code, own, 'UTF8');
        entries := entries || concat_ws(
            ':', encode(code, 'hex'), encode(utf8, 'hex'), encode(convert(utf8, 'UTF8', own), 'hex'));
    EXCEPTION WHEN untranslatable_character OR character_not_in_repertoire THEN NULL;
    END; END LOOP;
    PERFORM set_config('stele.conversions', array_to_string(entries, ' '), true);
END $$;
SELECT current_setting('stele.conversions')
"""
_escaped_byte = re.compile("[\udc80-\udcff]")

CODECS: dict[str, codecs.CodecInfo] = {}
"""The codecs that this process has loaded, by name."""

codecs.register(CODECS.get)


def load_codec(connection: Connection, encoding: str) -> str:
    """The name of the codec for the server's encoding. Only a process's first call asks the server."""
    name = f"postgres_{encoding.lower()}"
    if name not in CODECS:
        rows = [plane + bytes((row,)) for plane in (b"", *PLANES[encoding]) for row in range(0xA1, 0xFF)]
        with connection.cursor() as cursor:
            cursor.execute(_CONVERSIONS, ([head.hex() for head in (b"\x8e", *rows)],))
            ((conversions,),) = cursor.fetchall()
        codec = _Codec(conversions, PLANES[encoding])
        CODECS[name] = codecs.CodecInfo(codec.encode, codec.decode, name=name)
    return name


class _Codec:
    """A codec built from the server's conversion table.

    Unmapped bytes and characters go to the ASCII codec, so the usual error handlers apply.
    """

    def __init__(self, conversions: str, planes: list[bytes]) -> None:
        self._texts: dict[bytes, str] = {}
        self._codes: dict[str, bytes] = {}
        for entry in conversions.split():
            code, utf8, preferred_code = map(bytes.fromhex, entry.split(":"))
            self._texts[code] = utf8.decode()
            self._codes[utf8.decode()] = preferred_code
        self._code = re.compile(rb"[\0-\x7f]+|(?:%b)?[\x80-\xff][\xa1-\xfe]?" % b"|".join(planes))
        combined = [text for text in self._codes if len(text) > 1]
        self._text = re.compile("|".join([*combined, r"[\0-\x7f]+", "."]))

    def encode(self, text: str, errors: str = "strict", /) -> tuple[bytes, int]:
        codes = [self._codes.get(each) or each.encode("ascii", errors) for each in self._text.findall(text)]
        return b"".join(codes), len(text)

    def decode(self, data: Buffer, errors: str = "strict", /) -> tuple[str, int]:
        raw = bytes(data)
        texts = [self._texts.get(each) or each.decode("ascii", errors) for each in self._code.findall(raw)]
        text = "".join(texts)
        # Some characters have two codes, and a value without a conversion must keep its exact bytes.
        if _escaped_byte.search(text) and self.encode(text, errors)[0] != raw:
            text = raw.decode("ascii", errors)
        return text, len(raw)
