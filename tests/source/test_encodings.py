"""Texts of every server encoding. PostgreSQL judges by what it gives a client in UTF-8."""

# ruff: noqa: F811

from contextlib import closing, contextmanager
from dataclasses import replace

import pytest
from psycopg2.extensions import make_dsn

from stele.client import BlockingClient
from stele.source import euc
from stele.source.database import connect, query
from stele.source.texts import codec_of, copied_texts, may_differ_from_python
from tests.commands import stele
from tests.node.served import ServedNode
from tests.postgres_server import postgres_server  # noqa: F401

pytestmark = pytest.mark.system

# The numbers up to that of KOI8U are those of server encodings.
ENCODINGS = """
SELECT pg_encoding_to_char(n), pg_encoding_max_length(n)
FROM generate_series(0, pg_char_to_encoding('KOI8U')) n
WHERE pg_encoding_to_char(n) NOT IN ('', 'SQL_ASCII', 'UTF8')
"""
CONVERTED = """
CREATE FUNCTION pg_temp.converted(code bytea, encoding name) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN convert_from(code, encoding);
EXCEPTION WHEN data_exception OR undefined_function THEN
    RETURN NULL;
END $$;
SELECT pg_temp.converted(code, %s) FROM unnest(%s) code
"""
HIGH = range(0xA1, 0xFF)


@contextmanager
def database_in(server, encoding):
    name = encoding.lower()
    server.sql(f"CREATE DATABASE {name} ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0")
    try:
        yield replace(server, database=name)
    finally:
        server.sql(f"DROP DATABASE {name} WITH (FORCE)")


def codes_of(encoding, size_bytes_max):
    """Every single character, and invalid codes of the same forms."""
    if size_bytes_max == 1 or encoding == "MULE_INTERNAL":
        return [bytes((each,)) for each in range(1, 256)]
    planes = [b"", b"\x8f"]
    if encoding == "EUC_TW":
        planes += [bytes((0x8E, each)) for each in range(0xA1, 0xA9)]
    return [
        *(bytes((each,)) for each in range(1, 256)),
        *(bytes((0x8E, each)) for each in HIGH),
        *(plane + bytes((row, cell)) for plane in planes for row in HIGH for cell in HIGH),
    ]


def test_every_character_of_every_encoding_is_that_of_postgres_or_keeps_its_bytes(postgres_server):
    offered = postgres_server.sql(ENCODINGS)
    assert len(offered) > 30
    for encoding, size_bytes_max in offered:
        with database_in(postgres_server, encoding) as database, closing(connect(database.dsn)) as connection:
            codec, may_differ = codec_of(connection), may_differ_from_python(connection)
        assert may_differ == (codec in euc.CODECS)
        codes = codes_of(encoding, size_bytes_max)
        judged = postgres_server.sql(CONVERTED, [encoding, codes])
        texts = {code: text for code, (text,) in zip(codes, judged, strict=True) if text is not None}
        wanted = "".join(texts.values())
        assert b"".join(texts).decode(codec, "surrogateescape") == wanted, encoding
        if texts:
            ((sent,),) = postgres_server.sql("SELECT convert_to(%s, %s)", [wanted, encoding])
            assert wanted.encode(codec) == bytes(sent), encoding
        for code in (each for each in codes if each not in texts and not each.isascii()):
            text = code.decode(codec, "surrogateescape")
            assert any("\udc80" <= each <= "\udcff" for each in text), (encoding, code)
            assert text.encode(codec, "surrogateescape") == code, (encoding, code)


@pytest.mark.parametrize("is_replication", [False, True])
def test_any_first_connection_loads_the_codec_and_no_later_one(postgres_server, monkeypatch, is_replication):
    monkeypatch.delitem(euc.CODECS, "postgres_euc_kr", raising=False)
    with database_in(postgres_server, "EUC_KR") as database:
        dsn = make_dsn(database.dsn, options="-c log_statement=all")
        loads = postgres_server.folder.log.read_bytes().count(b"DO $$")
        for replication in (is_replication, False, True):
            with closing(connect(dsn, replication=replication)) as connection:
                assert query(connection, "SELECT %s, length(%s)", "㉾", "㉾") == [("㉾", 1)]
        assert postgres_server.folder.log.read_bytes().count(b"DO $$") == loads + 1


def test_a_value_without_a_conversion_keeps_the_second_code_of_a_character(postgres_server):
    with database_in(postgres_server, "EUC_JP") as database, closing(connect(database.dsn)) as connection:
        codec = codec_of(connection)
    for code in (b"\xa2\xe2", b"\xad\xf0"):
        fine, bad, null = copied_texts(b"%b\\n\t%b\xa9\xa1\t\\N\n" % (code, code), codec)
        assert (fine, bad.encode(codec, "surrogateescape"), null) == ("≒\n", code + b"\xa9\xa1", None)
    assert b"\xad\xa1\xa9\xa1\xad\xa1".decode(codec, "replace") == "①\ufffd\ufffd①"


@pytest.mark.parametrize(("encoding", "text"), [("EUC_JP", "①髙～"), ("EUC_TW", "臺灣乂")])
def test_a_source_records_names_keys_and_values(postgres_server, tmp_path, monkeypatch, encoding, text):
    def insert(key):
        with closing(database.connect()) as connection:
            connection.set_client_encoding("UTF8")
            query(connection, f'CREATE TABLE IF NOT EXISTS t (id text PRIMARY KEY, "{text}" text, bad text)')
            query(
                connection, "INSERT INTO t VALUES (%s, %s, convert_from('\\xfefe', %s))", key, text, encoding
            )

    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    with database_in(postgres_server, encoding) as database, ServedNode(tmp_path) as node:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        keys = [f"copied{text}", f"streamed{text}"]
        for key in keys:
            insert(key)
            done = stele("source", "postgres", "shop", database.dsn, "--table", "t", "--once")
            assert done.code == 0, done.err
        assert stele("source", "compare", "shop", database.dsn).code == 0
        with BlockingClient(node.url) as client:
            for key in keys:
                found = client.ledger("shop").get("t", key).data
                assert found == {"id": key, text: text, "bad": None, "_postgres": {"bad": {"hex": "fefe"}}}
        assert stele("source", "remove", "shop", database.dsn).code == 0
