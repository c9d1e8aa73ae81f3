"""PostgreSQL's values on their way into a ledger. PostgreSQL judges whether they survive."""

# ruff: noqa: E501, F811, S608

import itertools
import json
import random
from contextlib import closing
from hashlib import sha256

import pytest

from stele.client import BlockingClient
from stele.query.syntax.declarations import definitions_of
from stele.rules.declaration import type_text
from stele.source import pgoutput, state
from stele.source.catalogue import Scope, read_catalogue
from stele.source.rows import Converter, ValueMissing
from stele.source.tables import UnfitTable, identifier, stele_name
from stele.source.texts import configure, copied_texts
from stele.source.values import TYPE_MAP
from tests.node.served import ServedNode
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

TIMES = ["infinity", "-infinity", "4713-01-01 BC", "0001-12-31 BC", "0001-01-01", "9999-12-31", "10000-01-01"]
MOMENTS = [*TIMES, "294276-12-31 23:59:59.999999+00", "2026-03-29 09:00:00.12+02", "1800-01-01 00:00:00"]
FLOATS = ["NaN", "Infinity", "-Infinity", "-0", "0", "0.1", "1e-5", "1.5e-6", "1e15", "1e16", "1e21", "1e23"]
TEXTS = ["", "\\N", "NULL", 'a\tb\n\r\b\f\v\x01\x7f\\"{,}', "\ufffe\uffff\U0010ffff\u2028é", "\\u0000"]
VALUES = {
    "bool": ["t", "f"],
    "int2": ["-32768", "32767"],
    "int4": ["-2147483648", "2147483647"],
    "int8": ["-9223372036854775808", "9223372036854775807"],
    "oid": ["4294967295"],
    "numeric": ["NaN", "Infinity", "-Infinity", "1e131071", "1e-16383", "1.50"],
    "numeric(12,2)": ["NaN", "-9999999999.99", "0", "-0.001", "0.5"],
    "numeric(38,38)": ["0." + "9" * 38],
    "numeric(39,0)": ["9" * 39],
    "numeric(2,-3)": ["99000", "0"],
    "numeric(2,5)": ["0.00099"],
    "money": ["-92233720368547758.08", "92233720368547758.07", "0"],
    "float4": [*FLOATS, "3.4028235e38", "1e-45"],
    "float8": [*FLOATS, "1.7976931348623157e308", "5e-324", "9007199254740991", "9007199254740992"],
    "date": [*TIMES, "5874897-12-31"],
    "timestamp": MOMENTS,
    "timestamptz": MOMENTS,
    "time": ["24:00:00"],
    "timetz": ["00:00:00.000001+15:59"],
    "interval": ["178000000 years", "-178000000 years", "1 mon -1 day 00:00:00.000001"],
    "text": TEXTS,
    "varchar(40)": TEXTS,
    "char(3)": ["a"],
    '"char"': ["a"],
    "name": ["é"],
    "bytea": ["\\x", "\\x00ff5c"],
    "json": ['{"a": 1, "a": 1e999, "b": "\\u0000\\ud800"}', "null", "[" * 200 + "]" * 200],
    "jsonb": ['{"a": 0.10000000000000000000001}', "null"],
    "jsonpath": ["$.a[*] ? (@ > 1)"],
    "xml": ["<a>\n</a>"],
    "uuid": ["ffffffff-ffff-ffff-ffff-ffffffffffff"],
    "inet": ["::1/64"],
    "cidr": ["10.0.0.0/8"],
    "macaddr": ["ff:ff:ff:ff:ff:ff"],
    "macaddr8": ["ff:ff:ff:ff:ff:ff:ff:ff"],
    "bit(3)": ["101"],
    "varbit": [""],
    "point": ["(NaN,1e308)"],
    "line": ["{1,2,3}"],
    "lseg": ["[(0,0),(1,1)]"],
    "box": ["(1,1),(0,0)"],
    "path": ["[(0,0),(1,1)]"],
    "polygon": ["((0,0),(1,1),(1,0))"],
    "circle": ["<(0,0),1>"],
    "tsvector": ["'a b':1A"],
    "tsquery": ["a & !b"],
    "pg_lsn": ["FFFFFFFF/FFFFFFFF"],
    "pg_snapshot": ["10:20:10,14"],
    "xid8": ["18446744073709551615"],
    "tid": ["(4294967295,65535)"],
    "regclass": ["pg_class"],
    "int2vector": ["1 2"],
    "int8range": ["empty", "(,)"],
    "tstzrange": ["[-infinity,2026-01-01 00:00+02)"],
    "nummultirange": ["{[1,2),[3.0,)}"],
    "mood": ["so, so"],
    "price": ["1.5", "NaN"],
    "prices": ["{1.5,NULL}"],
    "pair": ['(1,"a ""b""")', "(,)"],
    "int4[]": ["{}", "{{1,2},{3,4}}", "[0:1]={1,2}"],
}
_numbers = itertools.count()


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as node, BlockingClient(node.url) as opened:
        yield opened


def described(connection, name, excluded=()):
    connection.cursor().execute("SET jit = off")
    catalogue = read_catalogue(connection, Scope(names=[name]))
    return catalogue.table(
        state.Followed(catalogue.by_name[name].oid, name, excluded=excluded, type_map=TYPE_MAP)
    )


class Followed:
    """The table t, whose changes a slot keeps."""

    def __init__(self, server, definition, excluded=()):
        server.sql(f"{definition}; ALTER TABLE t REPLICA IDENTITY FULL; CREATE PUBLICATION p FOR TABLE t")
        self.slot = f"slot{next(_numbers)}"
        server.sql("SELECT pg_create_logical_replication_slot(%s, 'pgoutput')", [self.slot])
        self.server, self.excluded = server, excluded

    def connect(self):
        connection = self.server.connect()
        self.encoding = configure(connection)
        self.table = described(connection, '"public"."t"', self.excluded)
        return closing(connection)

    def messages(self):
        with self.connect() as connection, connection.cursor() as cursor:
            cursor.execute(
                "SELECT data FROM pg_logical_slot_peek_binary_changes(%s, NULL, NULL, 'proto_version', '1', "
                "'publication_names', 'p', 'messages', 'true')",
                [self.slot],
            )
            return [bytes(data) for (data,) in cursor]

    def rows(self, key_secret=None):
        """The rows by key, which the stream and COPY must agree on."""
        streamed, lines = {}, []
        with self.connect() as connection, connection.cursor() as cursor:
            for message in [pgoutput.decode(each, self.encoding) for each in self.messages()]:
                if isinstance(message, pgoutput.Relation):
                    table = self.table.with_columns(connection, message.columns)
                    converter = Converter(table, message.columns, key_secret)
                elif isinstance(message, pgoutput.Insert | pgoutput.Update):
                    row = converter.row(message.new)
                    streamed[row.key] = row
            names = ", ".join(identifier(each.name) for each in self.table.columns)
            cursor.copy_expert(
                f"COPY (SELECT {names} FROM public.t) TO STDOUT", type("File", (), {"write": lines.append})
            )
        converter = Converter(self.table, None, key_secret)
        copied = [converter.row(copied_texts(each, self.encoding)) for each in lines]
        assert {each.key: each for each in copied} == streamed
        return streamed

    def stored(self, client, key_secret=None):
        """The documents by key, after a node has stored each one unchanged."""
        rows = self.rows(key_secret)
        self.ledger = client.ledger(client.create_ledger(f"values{next(_numbers)}").name)
        self.ledger.create_table("t", definitions_of(self.table.declaration))
        for row in rows.values():
            self.ledger.put("t", row.key, row.document)
        blocks = [json.loads(each) for each in self.ledger.export()][1:]
        revisions = [each for block in blocks for each in block["revisions"]]
        found = {each["leaf"]["key"]: each["data"] for each in revisions if each["leaf"]["table"] == "t@1"}
        assert found == {key: json.loads(row.data) for key, row in rows.items()}
        return found


def literal(value):
    if not isinstance(value, list):
        return value if value is None else str(value)
    quoted = [
        "NULL" if each is None else '"' + str(each).replace("\\", "\\\\").replace('"', '\\"') + '"'
        for each in value
    ]
    return "{" + ",".join(quoted) + "}"


def test_every_type_survives_alone_and_in_arrays(postgres, client):
    kinds = [*VALUES, *[f"{each}[]" for each in VALUES if "[" not in each]]
    for setting in (
        "DateStyle='German'",
        "TimeZone='Asia/Kolkata'",
        "extra_float_digits=-3",
        "bytea_output=escape",
    ):
        postgres.sql(f"ALTER DATABASE {postgres.database} SET {setting}")
    followed = Followed(
        postgres,
        "CREATE TYPE mood AS ENUM ('so, so'); CREATE DOMAIN amount AS numeric(12,2); "
        "CREATE DOMAIN price AS amount; CREATE DOMAIN prices AS price[]; CREATE TYPE pair AS (a int, b text); "
        f"CREATE TABLE t (id serial PRIMARY KEY, {', '.join(f'c{n} {each}' for n, each in enumerate(kinds))})",
    )
    with followed.connect() as connection, connection.cursor() as cursor:
        cursor.execute("SET search_path = public")
        for place in range(max(map(len, VALUES.values())) + 1):
            texts = {kind: each[place] if place < len(each) else None for kind, each in VALUES.items()}
            texts |= {kind: literal([texts[kind[:-2]]]) for kind in kinds if kind not in VALUES}
            cursor.execute(
                f"INSERT INTO t VALUES (DEFAULT{', %s' * len(kinds)})", [texts[each] for each in kinds]
            )
        documents = followed.stored(client)
        for key, document in documents.items():
            values = document | document.get("_postgres", {})
            tests = ", ".join(
                f"c{n}::text IS NOT DISTINCT FROM %s::{each}::text" for n, each in enumerate(kinds)
            )
            cursor.execute(
                f"SELECT {tests} FROM t WHERE id = {key}",
                [literal(values[f"c{n}"]) for n in range(len(kinds))],
            )
            assert [kind for kind, is_same in zip(kinds, cursor.fetchone(), strict=True) if not is_same] == []
    declared = dict(zip(kinds, map(type_text, followed.table.declaration.fields[1:]), strict=True))
    assert declared["price"] == declared["numeric(12,2)"] == "DECIMAL(12, 2)"
    assert declared["prices"] == declared["price[]"] == "ARRAY<DECIMAL(12, 2)>"
    assert (declared["int8"], declared["timestamp"]) == ("DECIMAL(19, 0)", "TIMESTAMP")
    amount = f"c{kinds.index('numeric(12,2)')}"
    assert (documents["1"][amount], documents["1"]["_postgres"][amount]) == (None, "NaN")
    assert documents["9"][f"c{kinds.index('timestamptz')}"] == "2026-03-29T07:00:00.120000Z"
    assert [str(row["s"]) for row in followed.ledger.query(f"SELECT SUM({amount}) AS s FROM t")] == [
        "-9999999999.49"
    ]


def test_large_values_become_hashes_and_unchanged_ones_stay(postgres, client):
    followed = Followed(postgres, "CREATE TABLE t (id int PRIMARY KEY, a text, b text, c int[], n int)")
    postgres.sql(
        "INSERT INTO t VALUES (1, repeat('x', 2000000), 'b'), (2, repeat('x', 600000), repeat('y', 700000)), "
        "(3, repeat(chr(1), 200000), 'b'), (4, repeat('x', 500000), repeat(',', 300000)); "
        "INSERT INTO t (id, c) VALUES (5, array_fill(1, ARRAY[310000])); UPDATE t SET n = 1 WHERE id < 5"
    )
    documents = followed.stored(client)
    assert [list(each["_postgres"]) for each in documents.values()] == [["a"], ["b"], ["a"], ["b"], ["c"]]
    digest = sha256(b"x" * 2_000_000).hexdigest()
    assert documents["1"]["_postgres"]["a"] == {"sha256": digest, "size_bytes": 2_000_000}
    assert documents["2"]["a"] == "x" * 600_000
    postgres.sql("ALTER TABLE t REPLICA IDENTITY DEFAULT; UPDATE t SET n = 2")
    with pytest.raises(ValueMissing):
        followed.rows()


@pytest.mark.parametrize(
    ("encoding", "fine", "bad"), [("SQL_ASCII", "c3a9", "ff41"), ("WIN1252", "e9", "81")]
)
def test_undecodable_bytes_are_kept(postgres_server, client, encoding, fine, bad):
    postgres_server.sql(f"CREATE DATABASE {encoding} ENCODING {encoding} LOCALE 'C' TEMPLATE template0")
    server = type(postgres_server)(**vars(postgres_server) | {"database": encoding.lower()})
    followed = Followed(server, "CREATE TABLE t (id text PRIMARY KEY)")
    for each in (fine, bad):
        server.sql(f"INSERT INTO t VALUES (convert_from('\\x{each}', '{encoding}'))")
    with followed.connect() as connection, connection.cursor() as cursor:
        cursor.execute('ALTER TABLE public.t ADD "é" int; UPDATE public.t SET "é" = 1')
    assert list(followed.stored(client).values()) == [
        {"id": "é", "é": 1},
        {"id": None, "é": 1, "_postgres": {"id": {"hex": bad}}},
    ]


def test_wide_tables_and_awkward_columns(postgres, client):
    odd = '"Name" text, name text, "$ion" int, _postgres int, "a""b %s" int, "select" int, "😀" int, secret text'
    wide = ", ".join(f"c{n} int DEFAULT {n}" for n in range(1500))
    followed = Followed(
        postgres,
        f"CREATE TABLE t (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED, {odd}, {wide})",
        excluded=["secret"],
    )
    postgres.sql("INSERT INTO t VALUES (1, DEFAULT, 'A', 'a', 1, 2, 3, 4, 5, 'hidden')")
    (document,) = followed.stored(client).values()
    assert (len(document), document["Name"], document["name_82a3537f"], document["c1499"]) == (
        1508,
        "A",
        "a",
        1499,
    )
    assert not {"twice", "secret", "$ion", "_postgres"} & document.keys()


def test_keys_of_partitions_are_distinct_and_can_be_hashed(postgres, client):
    followed = Followed(
        postgres,
        "CREATE TABLE t (a text, b numeric(3,1), c int, PRIMARY KEY (b, a) INCLUDE (c)) PARTITION BY HASH (a); "
        "CREATE TABLE part (c int, b numeric(3,1) NOT NULL, a text NOT NULL); "
        "ALTER TABLE t ATTACH PARTITION part FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
    )
    postgres.sql(
        "INSERT INTO t VALUES ('a/b,', 1), ('', 'NaN'), (repeat('x', 600), 1), (repeat('x', 601), 1)"
    )
    keys = list(followed.stored(client))
    assert keys[:3] == ["1.0,a%2Fb%2C", "NaN,", "%sha256:" + sha256(b"1.0," + b"x" * 600).hexdigest()]
    assert len({*keys, *followed.rows(b"one"), *followed.rows(b"other")}) == 12


def test_tables_without_a_usable_key_or_name_are_refused(postgres):
    postgres.sql(
        "CREATE TABLE bare (id int); CREATE TABLE late (id int PRIMARY KEY DEFERRABLE); CREATE SCHEMA a; "
        "CREATE TABLE a.b (id int NOT NULL); CREATE UNIQUE INDEX i ON a.b (id); "
        "ALTER TABLE a.b REPLICA IDENTITY USING INDEX i"
    )
    with closing(postgres.connect()) as connection:
        configure(connection)
        for name, excluded in [('"public"."bare"', ()), ('"public"."late"', ()), ('"a"."b"', ["id"])]:
            with pytest.raises(UnfitTable):
                Converter(described(connection, name, excluded))
        assert described(connection, '"a"."b"').key == ("id",)
    names = [stele_name("public", each) for each in ("Order-1", "a b", "a  b", "é", "_stele_contexts")]
    assert names[0] == "Order-1"
    assert len(set(names) - {"_stele_contexts"}) == 5


@pytest.mark.parametrize("identity", ["DEFAULT", "FULL"])
def test_the_decoder_names_the_columns_that_the_server_left_out(postgres, identity):
    followed = Followed(postgres, "CREATE TABLE t (id int PRIMARY KEY, large text, small text, n int)")
    postgres.sql(
        f"ALTER TABLE t REPLICA IDENTITY {identity}; "
        "INSERT INTO t VALUES (1, repeat('x', 2000000), 'same', 0); "
        "UPDATE t SET n = 1; UPDATE t SET large = 'y'"
    )
    decoded = map(pgoutput.decode, followed.messages())
    assert [update.unchanged for update in decoded if isinstance(update, pgoutput.Update)] == [(1,), ()]


def test_the_decoder_reads_every_message_and_refuses_damaged_ones(postgres):
    followed = Followed(postgres, "CREATE TYPE e AS ENUM ('a'); CREATE TABLE t (id int PRIMARY KEY, v e)")
    postgres.sql(
        "INSERT INTO t VALUES (1, 'a'); UPDATE t SET v = NULL; DELETE FROM t; TRUNCATE t; "
        "SELECT pg_logical_emit_message(true, 'stele', 'hello')"
    )
    messages = followed.messages()
    found = {type(each).__name__: each for each in map(pgoutput.decode, messages)}
    oid = followed.table.oid
    assert found["Update"] == pgoutput.Update(oid, ["1", "a"], ["1", None])
    assert (found["Delete"].old, found["Truncate"].oids) == (["1", None], (oid,))
    assert (found["LogicalMessage"].prefix, found["LogicalMessage"].content) == ("stele", b"hello")
    assert found["Begin"].commit_lsn == found["Commit"].commit_lsn < found["Commit"].end_lsn
    assert postgres.sql(
        "SELECT abs(extract(epoch FROM now()) - %s / 1e6) < 600", [found["Begin"].committed_us]
    ) == [(True,)]
    for message in messages:
        for size in range(len(message) * (message[:1] != b"Y")):
            with pytest.raises(pgoutput.MalformedMessage):
                pgoutput.decode(message[:size])
    chance, refused = random.Random(1), 0
    for _ in range(20_000):
        damaged = bytearray(chance.choice(messages))
        for _ in range(chance.randint(1, 3)):
            at = chance.randrange(len(damaged))
            damaged[at : at + chance.randint(0, 2)] = chance.choice([chance.randbytes(1), b"\xff" * 4, b"u"])
        try:
            pgoutput.decode(bytes(damaged))
        except pgoutput.MalformedMessage:
            refused += 1
    assert 0 < refused < 20_000
