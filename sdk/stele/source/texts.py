"""PostgreSQL's text output: session settings for value formats, character encodings, and COPY parsing."""

from __future__ import annotations

import codecs
import re

from psycopg2.extensions import connection as Connection
from psycopg2.extensions import encodings

from stele.source import euc
from stele.source.pgoutput import Texts

SETTINGS = {
    "DateStyle": "ISO, YMD",
    "IntervalStyle": "iso_8601",
    "TimeZone": "UTC",
    "bytea_output": "hex",
    "extra_float_digits": "3",
    "lc_monetary": "C",
    "quote_all_identifiers": "off",
    "search_path": "pg_catalog",
    # A policy must fail a copy, not hide rows from it.
    "row_security": "off",
    "statement_timeout": "0",
    "transaction_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
}

_COPY_ESCAPES = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\"}
_copy_escape = re.compile(r"\\([bfnrtv\\])")

# psycopg2 takes SQL_ASCII for ASCII, and would fail on the UTF-8 names that such databases usually have.
encodings.update(SQL_ASCII="utf_8", SQLASCII="utf_8")
# psycopg2 cannot connect without a codec. `configure` replaces that of EUC_TW, and PostgreSQL has no
# conversion from MULE_INTERNAL to UTF-8.
encodings.update(EUCTW="ascii", MULEINTERNAL="ascii")


def configure(connection: Connection) -> str:
    """Fix the output styles of a new connection, also one for replication. Returns the codec of its texts.

    The server does not convert texts, because one character without a conversion would stop the stream.
    """
    own = connection.get_parameter_status("server_encoding") or ""
    # psycopg2 looks a codec up only when the encoding changes.
    connection.set_client_encoding("SQL_ASCII" if own in euc.PLANES else own)
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pg_catalog.set_config(name, value, false) FROM unnest(%s, %s) wanted (name, value) "
            "WHERE pg_catalog.current_setting(name, true) IS NOT NULL",
            (list(SETTINGS), list(SETTINGS.values())),
        )
    if own in euc.PLANES:
        encodings[own.replace("_", "")] = euc.load_codec(connection, own)
    connection.commit()
    connection.set_client_encoding(own)
    return codec_of(connection)


def codec_of(connection: Connection) -> str:
    """The Python codec for the texts of a configured connection."""
    return codecs.lookup(encodings[connection.encoding]).name


def may_differ_from_python(connection: Connection) -> bool:
    """Whether Python's codec for the server's encoding may differ from PostgreSQL's conversion.

    Release 0.3.0 used Python's codecs, and so may have stored different texts.
    """
    return connection.get_parameter_status("server_encoding") in euc.PLANES


def copied_texts(line: bytes, encoding: str = "utf-8") -> Texts:
    """The values in one line of COPY's text format, with its line feed."""
    if encoding in euc.CODECS:  # A value without a conversion must not affect its neighbours.
        text = "\t".join([each.decode(encoding, "surrogateescape") for each in line[:-1].split(b"\t")])
    else:
        text = line[:-1].decode(encoding, "surrogateescape")
    if "\\" not in text:
        return text.split("\t")
    return [
        each if "\\" not in each else None if each == "\\N" else _copy_escape.sub(_unescaped, each)
        for each in text.split("\t")
    ]


def _unescaped(match: re.Match[str]) -> str:
    return _COPY_ESCAPES[match[1]]
