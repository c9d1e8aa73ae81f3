"""An export to a real S3 server imports again, with the same digest and documents."""

# ruff: noqa: S608

import base64
import json
import re

import pytest

from stele.client import BlockingClient, TrustPolicy
from stele.qldb.importing import QldbExport
from stele.qldb.ion_hash import ion_hash
from stele.verify.errors import VerificationError
from tests.node.qldb.driver import Driver
from tests.node.qldb.journals import SETTINGS, Ledger, use_account
from tests.node.served import ServedNode
from tests.qldb.export.synthetic import write_sample
from tests.s3 import s3_server

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def s3(tmp_path_factory):
    with s3_server(tmp_path_factory.mktemp("s3")) as server, pytest.MonkeyPatch.context() as patch:
        use_account(patch, server)
        yield server


@pytest.fixture(scope="module")
def node(s3, tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node"), SETTINGS) as served:
        yield served


@pytest.fixture(scope="module")
def mixed(node):
    ledger = Ledger(node)
    for table in ("Cars", "Bikes", "Empty", "Gone", "Again"):
        ledger.run(f"CREATE TABLE {table}")
    ledger.run("CREATE INDEX ON Cars (n)")
    ledger.run("INSERT INTO Cars ?", '[{n: 1, owner: "secret"}, {n: 2}, {n: 3, at: 2020T, d: 5.00, f: 1e0}]')
    ledger.run("UPDATE Cars SET owner = 'other' WHERE n = 1")
    ledger.redact("Cars", "data.owner = 'secret'")
    ledger.run("DELETE FROM Cars WHERE n = 2")
    for table in ("Cars", "Bikes", "Gone", "Again"):
        ledger.ask("PUT", f"tables/{table}/documents/k%20%C3%A4'", {"n": 7, "of": table, "x": 0.1})
    both = Driver(node.url, ledger.name).begin()
    for table in ("Cars", "Bikes"):
        both.execute(f"UPDATE {table} SET n = 8 WHERE n = 7")
    both.commit()
    ledger.ask("PUT", "tables/Bikes/documents/b", {"owner": "secret"})
    ledger.ask("DELETE", "tables/Bikes/documents/b")
    ledger.ask("PUT", "tables/Bikes/documents/b", {"owner": "native"})
    ledger.redact("Bikes", "data.owner = 'secret'")
    ledger.ask("PUT", "tables/Cars/documents/erased", {"owner": "secret"})
    (inserted,) = ledger.run("INSERT INTO Cars ?", '{owner: "secret"}')
    with BlockingClient(node.url) as client:
        for key in ("erased", str(inserted["documentId"])):
            client.ledger(ledger.name).erase("Cars", key, "all", reason="asked")
    for statement in ("DROP TABLE Gone", "DROP TABLE Again", "CREATE TABLE Again"):
        ledger.run(statement)
    ledger.run('UNDROP TABLE "{}"'.format(ledger.run("DROP TABLE Bikes")[0]["tableId"]))
    return ledger


def contents(ledger):
    tables = ledger.run("SELECT * FROM information_schema.user_tables WHERE status = 'ACTIVE'")
    return {
        table["name"]: (
            [each["expr"] for each in table["indexes"]],
            sorted(map(ion_hash, ledger.run(f"SELECT * FROM {table['name']} BY id"))),
        )
        for table in tables
    }


def copied(ledger, folder, output_format="ION_TEXT"):
    name = f"{ledger.name}-{output_format[-2:]}"
    digest, tip = ledger.digest()
    kept = folder / f"{name}.json"
    kept.write_text(
        json.dumps({"Digest": base64.b64encode(digest).decode(), "DigestTipAddress": {"IonText": tip}})
    )
    ledger.until_export(ledger.export(f"exports/{name}", OutputFormat=output_format))
    export = QldbExport(f"s3://stele/exports/{name}", [str(kept)], json=output_format == "JSON")
    trust = TrustPolicy.on_first_use() if output_format == "ION_TEXT" else None
    with BlockingClient(ledger.node.url, trust=trust) as client:
        first = export.import_into(client, name)
        assert (first.report.digests, first.imported.proved) == (1, trust is not None)
    with BlockingClient(ledger.node.url, trust=TrustPolicy.on_first_use()) as client:
        repeated = export.import_into(client, name)
        assert repeated.imported.proved, repeated.notes
    copy = Ledger(ledger.node, name)
    assert copy.digest() == (digest, tip)
    assert contents(copy) == contents(ledger)
    return copy


@pytest.mark.parametrize("output_format", ["ION_BINARY", pytest.param("JSON", marks=pytest.mark.extended)])
def test_a_ledger_of_both_apis(mixed, tmp_path, output_format):
    copied(mixed, tmp_path, output_format)


def test_a_copy_that_was_changed(mixed, tmp_path):
    copy = copied(mixed, tmp_path)
    copy.run("INSERT INTO Empty ?", "{n: 1}")
    copy.redact("Bikes", "data.n = 7")
    copy.redact("Cars", "data.n = 2")
    copied(copy, tmp_path)


def test_a_ledger_from_qldb(node, tmp_path):
    write_sample(tmp_path)
    with BlockingClient(node.url) as client:
        QldbExport(str(tmp_path / "dmv")).import_into(client)
    ledger = Ledger(node, "dmv")
    ledger.redact("Vehicle", "data.Owners = 0")
    copied(ledger, tmp_path)


def test_erased_contents_stay_behind_and_changes_are_noticed(mixed, s3, tmp_path):
    mixed.until_export(mixed.export("exports/changed", encryption={"ObjectEncryptionType": "SSE_S3"}))
    client = s3.client()
    for each in client.list_objects_v2(Bucket="stele", Prefix="exports/changed/")["Contents"]:
        found = client.get_object(Bucket="stele", Key=each["Key"])
        assert found["ServerSideEncryption"] == "AES256"
        (tmp_path / each["Key"].rpartition("/")[2]).write_bytes(found["Body"].read())
    (path,) = tmp_path.glob("*.ion")
    sound = path.read_bytes()
    assert b"secret" not in sound
    for old, new in [
        (b"native", b"forged"),
        (rb",json:" + rb'"{\"owner\":\"native\"}"', b""),
        (rb"\"key\":\"b\"", rb"\"key\":\"c\""),
        (b"dropped", b"active"),
        (b"genesis", b"tx"),
    ]:
        path.write_bytes(sound.replace(old, new))
        with pytest.raises(VerificationError):
            QldbExport(str(tmp_path)).check()


@pytest.mark.slow
def test_a_bulk_load_in_several_objects(node, tmp_path):
    ledger = Ledger(node)
    ledger.run("CREATE TABLE Cars")
    lines = [b'{"key":"k%d","data":{"n":%d,"text":"%b"}}\n' % (n, n, b"x" * 200) for n in range(30_000)]
    ledger.ask("POST", "bulk?table=Cars", b"".join(lines))
    copied(ledger, tmp_path)


def test_a_provable_index_becomes_an_ordinary_one(node, tmp_path):
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as client:
        books = client.ledger(client.create_ledger("provable").name)
        books.create_table("postings", ["account STRING", "cents INT"])
        books.query("CREATE PROVABLE INDEX ON postings (account) SUM (cents)")
        books.put("postings", "p", {"account": "a", "cents": 5})
        assert books.query("SELECT VALUE SUM(cents) FROM postings", complete=True) == [5]
        copy = client.ledger(copied(Ledger(node, books.name), tmp_path).name)
        assert [(each.fields, each.provable) for each in copy.indexes("postings")] == [(["account"], False)]


def test_a_users_table_with_the_name_of_a_system_table_cannot_be_withheld(node, s3, tmp_path):
    ledger, client = Ledger(node), s3.client()
    ledger.run("CREATE TABLE _index_roots")
    ledger.ask("PUT", "tables/_index_roots/documents/k", {"n": 1})
    copy, folder = copied(ledger, tmp_path), tmp_path / "changed"
    folder.mkdir()
    for each in client.list_objects_v2(Bucket="stele", Prefix=f"exports/{copy.name}/")["Contents"]:
        content = client.get_object(Bucket="stele", Key=each["Key"])["Body"].read()
        (folder / each["Key"].rpartition("/")[2]).write_bytes(
            re.sub(rb'tableId:"\w+",salt', b"salt", content)
        )
    with pytest.raises(VerificationError, match="tableId"):
        QldbExport(str(folder)).check()
