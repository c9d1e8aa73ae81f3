"""Every command against a real node: output, exit code, and one clear line when something is wrong."""

from __future__ import annotations

import csv
import gzip
import io
import json
import os
import re
import shlex
import sys
from pathlib import Path

import pytest

from tests.cli.conftest import Stele
from tests.cluster.cluster import Cluster
from tests.commands import Finished

pytestmark = pytest.mark.system


def refused(finished: Finished, code: int, message: str) -> None:
    """It ended with the code and said why in lines of its own, without a traceback."""
    assert finished.code == code, finished.err
    assert message in finished.err
    assert finished.out == ""
    assert all(line.startswith("stele: ") for line in finished.err.splitlines())


def test_ledgers(stele: Stele, single: Cluster) -> None:
    assert stele("ledger", "create", "registry", "-o", "json").json["size"] == 1
    shown = stele("ledger", "show", "registry")
    assert re.search(r"^verifier_key +demo/registry\+", shown.out, re.MULTILINE)
    listed = stele("ledger", "list", "-o", "csv")
    assert "registry" in {row["name"] for row in csv.DictReader(io.StringIO(listed.out))}
    refused(stele("ledger", "correct-time", "registry", "--reason", "none"), 4, "need no correction")
    refused(stele("ledger", "delete", "registry"), 4, "protected")
    assert stele("ledger", "create", "registry", "--no-deletion-protection").code == 0
    assert stele("ledger", "delete", "registry").code == 0
    refused(stele("ledger", "show", "registry"), 3, "there is no ledger 'registry'")


def test_tables(stele: Stele, ledger: str) -> None:
    assert stele("table", "create", ledger, "cars", "-o", "json").json["state"] == "active"
    assert stele("table", "drop", ledger, "cars", "-o", "json").json["state"] == "dropped"
    assert stele("table", "show", ledger, "cars", "-o", "json").json["state"] == "dropped"
    lines = stele("table", "list", ledger).out.splitlines()
    assert [line.split()[:2] for line in lines] == [["name", "state"], ["cars", "dropped"], ["t", "active"]]


def test_indexes(stele: Stele, ledger: str) -> None:
    for number in range(3):
        assert stele("document", "put", ledger, "t", f"k{number}", f'{{"a":{{"b":{number % 2}}}}}').code == 0
    made = stele("index", "create", ledger, "t", "a.b", "c", "--wait", "-o", "json").json
    assert (made["name"], made["fields"], made["state"]) == ("by_a_b_c", ["a.b", "c"], "ready")
    failed = stele("index", "create", ledger, "t", "a.b", "--name", "once", "--unique", "--wait")
    assert (failed.code, "documents 'k0' and 'k2' have the same a.b" in failed.err) == (4, True)
    listed = stele("index", "list", ledger, "t", "-o", "json").json
    assert [(each["name"], each["state"]) for each in listed] == [("by_a_b_c", "ready")]
    (advice,) = stele("index", "advise", ledger, "-o", "json").json
    assert (advice["kind"], advice["statement"]) == ("unused", "DROP INDEX by_a_b_c ON t")
    assert stele("index", "drop", ledger, "t", "by_a_b_c").code == 0
    refused(stele("index", "drop", ledger, "t", "once"), 3, "has no index 'once'")


def test_usage_and_quotas(stele: Stele, ledger: str) -> None:
    assert stele("document", "put", ledger, "t", "k", '{"n":1}').code == 0
    (table,) = [each for each in stele("usage", ledger, "-o", "json").json if each["table"] == "t"]
    assert (table["documents"], table["content_size_bytes"]) == (1, 7)
    assert stele("ledger", "create", ledger, "--quota-size-bytes", "1").code == 0
    refused(stele("document", "put", ledger, "t", "k", '{"n":2}'), 4, "raise the quota, or erase contents")
    (shown,) = [each for each in stele("usage", "-o", "json").json if each["ledger"] == ledger]
    assert (shown["quota_size_bytes"], shown["documents"]) == (1, 1)


def test_documents(stele: Stele, ledger: str, tmp_path: Path) -> None:
    written = stele("document", "put", ledger, "t", "k", '{"n":1}', "--if-absent", "-o", "json").json
    assert (written["key"], written["version"]) == ("k", 0)
    again = stele("document", "put", ledger, "t", "k", "{}", "--if-absent")
    refused(again, 4, "current version 0")
    assert re.search(r"request [^ )]+", again.err)
    (tmp_path / "d.json.gz").write_bytes(gzip.compress(b'{"n":2}'))
    assert stele("document", "put", ledger, "t", "k", f"@{tmp_path}/d.json.gz", "--if-version", "0").code == 0

    assert stele("document", "get", ledger, "t", "k", "-o", "json").json["data"] == {"n": 2}
    assert '{"n":2}' in stele("document", "get", ledger, "t", "k").out
    for flags in (["--version", "0"], ["--as-of-seq", written["seq"]], ["--as-of", written["at"]]):
        assert stele("document", "get", ledger, "t", "k", *flags, "-o", "json").json["data"] == {"n": 1}
    assert stele("document", "get", ledger, "t", "k", "--snapshot").code == 0

    assert stele("document", "delete", ledger, "t", "k").code == 0
    refused(stele("document", "get", ledger, "t", "k"), 3, "deleted")
    history = stele("document", "history", ledger, "t", "k", "-o", "json").json
    assert [(line["version"], line["op"]) for line in history] == [(2, "delete"), (1, "put"), (0, "put")]
    assert len(stele("document", "history", ledger, "t", "k", "--limit", "1").out.splitlines()) == 2
    assert stele("document", "list", ledger, "t", "-o", "json").json == []
    assert len(stele("document", "add", ledger, "t", "{}", "-o", "json").json["key"]) == 32


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_documents_saved_on_windows(stele: Stele, ledger: str, tmp_path: Path, encoding: str) -> None:
    document, transaction = tmp_path / "d.json", tmp_path / "t.json"
    document.write_bytes('{\r\n"name": "Müller"\r\n}\r\n'.encode(encoding))
    operation = {"op": "put", "table": "t", "key": "b", "data": {"name": "Müller"}}
    transaction.write_bytes(json.dumps({"operations": [operation]}, ensure_ascii=False).encode(encoding))
    assert stele("document", "put", ledger, "t", "a", f"@{document}").code == 0
    assert stele("transact", ledger, transaction).code == 0
    for key in "ab":
        assert stele("document", "get", ledger, "t", key, "-o", "json").json["data"] == {"name": "Müller"}
    document.write_bytes('{\n"name": "Müller"}'.encode("cp1252"))
    refused(stele("document", "put", ledger, "t", "a", f"@{document}"), 1, "byte 0xfc is not UTF-8")


def test_what_a_document_may_not_be(stele: Stele, ledger: str, tmp_path: Path) -> None:
    for text in ["", "[]", '{"a":1,"a":2}', '{"a":NaN}', '{"a":9007199254740993}']:
        refused(stele("document", "put", ledger, "t", "k", text), 1, "request ")
    refused(stele("document", "put", ledger, "t", "..", "{}"), 1, "key")
    refused(stele("document", "put", ledger, "t", "k", f"@{tmp_path}/none"), 1, "No such file")
    refused(stele("document", "put", ledger, "nothing", "k", "{}"), 3, "nothing")


def test_arguments_that_are_not_utf_8_are_refused(stele: Stele, ledger: str) -> None:
    latin_1 = os.fsdecode("Müller".encode("latin-1"))
    refused(stele("query", ledger, "SELECT VALUE ?", latin_1), 1, "not valid Unicode")
    refused(stele("transaction", "show", ledger, latin_1), 1, "not valid UTF-8")
    refused(stele("document", "get", ledger, "t", latin_1), 1, "key")


def test_lists_show_other_peoples_data_harmlessly(stele: Stele, ledger: str) -> None:
    stele("document", "put", ledger, "t", "[red]k", r'{"text":"\u001b[31m \u202e [bold]"}')
    shown = stele("document", "list", ledger, "t", "--prefix", "[").out
    assert "[red]k" in shown
    assert "\x1b" not in shown
    assert "\u202e" not in shown


def test_transactions(stele: Stele, ledger: str, tmp_path: Path) -> None:
    file = tmp_path / "tx.json"
    operations = [{"op": "put", "table": "t", "key": key, "data": {}} for key in "ab"]
    absent = {"table": "t", "key": "a", "version": None}
    file.write_text(json.dumps({"operations": operations, "conditions": [absent]}))
    committed = stele("transact", ledger, file, "-o", "json").json
    assert [made["key"] for made in committed["revisions"]] == ["a", "b"]
    refused(stele("transact", ledger, file), 4, "must not exist")
    shown = stele("transaction", "show", ledger, committed["tx"], "-o", "json").json
    assert (shown["status"], shown["seq"]) == ("committed", committed["seq"])


def test_bulk(stele: Stele, ledger: str, tmp_path: Path) -> None:
    file = tmp_path / "x.csv.gz"
    rows = "".join(f"{number},{number}.5,NA\n" for number in range(3000))
    file.write_bytes(gzip.compress(("id,price,note\n" + rows).encode()))
    command = ["bulk", ledger, "t", file, "--key", "id", "--null", "NA", "--idempotency-key", "x"]
    loaded = stele(*command, "-o", "json")
    assert loaded.code == 0
    assert loaded.err == ""  # no bar where there is no terminal
    assert (loaded.json["accepted"], loaded.json["duplicates"]) == (3000, 0)
    assert stele(*command, "-o", "json").json["duplicates"] == 3000
    got = stele("document", "get", ledger, "t", "17", "-o", "json").json
    assert (got["data"], got["version"]) == ({"id": 17, "price": 17.5}, 0)
    assert len(stele("document", "list", ledger, "t", "-o", "json").json) == 3000


def test_bulk_reports_what_was_refused(stele: Stele, ledger: str, tmp_path: Path) -> None:
    file = tmp_path / "x.ndjson"
    file.write_text('{"key":"a","data":{}}\n{"key":"b/c","data":{}}\n{"data":[]}\n')
    loaded = stele("bulk", ledger, "t", file, "-o", "json")
    assert (loaded.code, loaded.json["accepted"], loaded.json["refused"]) == (4, 1, 2)
    assert [refusal["line"] for refusal in loaded.json["refusals"]] == [2, 3]
    assert "record 2 was refused" in loaded.err
    file.write_text('{"id":"a"}\n{"no":"b"}\n{"id":"c"}\n')
    loaded = stele("bulk", ledger, "t", file, "--key", "id", "-o", "json")
    assert (loaded.code, loaded.json["accepted"], loaded.json["refused"]) == (4, 2, 1)
    assert loaded.json["refusals"][0]["problem"]["detail"] == "the key's field 'id' is not there"
    assert "record 2 was refused: the key's field 'id' is not there" in loaded.err
    assert stele("document", "get", ledger, "t", "c").code == 0
    file.write_text('{"id":"a"}\n')
    refused(stele("bulk", "nothing", "t", file, "--key", "id"), 3, "nothing")


@pytest.mark.parametrize("deep", [1, 2])
def test_json_that_is_nested_too_deeply_is_refused(
    stele: Stele, ledger: str, tmp_path: Path, deep: int
) -> None:
    nested = "[" * 5000 + "]" * 5000
    file = tmp_path / "x.ndjson"
    file.write_text(
        "".join(f'{{"id":{number},"x":{nested if number == deep else 0}}}\n' for number in (1, 2, 3))
    )
    loaded = stele("bulk", ledger, "t", file, "--key", "id", "-o", "json")
    assert (loaded.code, loaded.json["accepted"], loaded.json["refused"]) == (4, 2, 1)
    # Python 3.14 decodes as deep as its stack allows, so there the server refuses it.
    said = "nested (too deeply|deeper than)"
    assert re.search(f"record {deep} was refused: (is )?{said}", loaded.err)
    for flags in ([], ["--verify"]):
        queried = stele("query", ledger, "SELECT VALUE ? FROM t", nested, *flags)
        assert queried.code in ((2,) if sys.version_info < (3, 12) else (1, 2))
        assert re.search(said, queried.err)
    refused(stele("document", "put", ledger, "t", "k", nested), 1, "")
    refused(stele("transact", ledger, file), 1, "")


def test_blocks_checkpoints_and_proofs(stele: Stele, ledger: str, single: Cluster) -> None:
    stele("document", "put", ledger, "t", "k", "{}")
    assert stele("block", "show", ledger, "0", "-o", "json").json["header"]["name"] == ledger
    listed = stele("block", "list", ledger, "--from", "1", "-o", "csv").out
    assert [row["seq"] for row in csv.DictReader(io.StringIO(listed))] == ["1", "2"]
    refused(stele("block", "show", ledger, "99"), 3, "99")
    assert stele("checkpoint", "show", ledger).out.startswith(f"demo/{ledger}\n4\n")
    shown = stele("checkpoint", "show", ledger, "-o", "json", "--verifier-key", single.verifier_key).json
    assert (shown["size"], shown["verified"]) == (4, True)
    assert stele("proof", "inclusion", ledger, "1", "-o", "json").json["size"] == 4
    assert stele("proof", "consistency", ledger, "1", "2", "-o", "json").json["to"] == 2
    first = stele("proof", "consistency", ledger, "4", "--root", shown["root"])
    assert first.code == 0
    wrong = stele("proof", "consistency", ledger, "4", "--root", "00" * 32)
    refused(wrong, 6, "VERIFICATION FAILED")


def test_export_and_verify(stele: Stele, ledger: str, single: Cluster, tmp_path: Path) -> None:
    stele("document", "put", ledger, "t", "k", '{"n":1}')
    key = stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    online = stele("verify", ledger, "--key", key, "-o", "json")
    assert (online.code, online.err) == (0, "")
    assert (online.json["result"], online.json["blocks"]) == ("verified", 4)

    plain, packed = tmp_path / "x.ndjson", tmp_path / "x.ndjson.gz"
    assert stele("export", ledger, "-o", plain).code == 0
    assert stele("export", ledger, "-o", packed).code == 0
    assert sorted(path.name for path in tmp_path.glob("x*")) == ["x.ndjson", "x.ndjson.gz"]
    # The first line's checkpoint may have got another cosignature since.
    assert gzip.decompress(packed.read_bytes()).splitlines()[1:] == plain.read_bytes().splitlines()[1:]
    assert stele("export", ledger).out.splitlines()[1:] == plain.read_text().splitlines()[1:]
    assert stele("export", ledger, "--from", "1", "--to", "2").out.count("\n") == 2
    for file in (plain, packed):
        assert stele("verify", "--file", file, "--key", key, "-o", "json").json["root"] == online.json["root"]
    without = stele("verify", "--file", plain, "-o", "json")
    assert (without.code, without.json["signed_by"]) == (0, None)
    assert "internal consistency" in without.err

    plain.write_text(plain.read_text().replace('{"n":1}', '{"n":2}'))
    for arguments in (["--key", key], []):
        broken = stele("verify", "--file", plain, *arguments)
        assert broken.code == 6
        assert "VERIFICATION FAILED" in broken.err


def test_trust_on_first_use(stele: Stele, ledger: str, alone: Stele) -> None:
    stele("document", "put", ledger, "t", "k", '{"n":1}')
    first = stele("document", "get", ledger, "t", "k", "--proof", "-o", "json")
    assert first.json["proof"]["checkpoint"].startswith(f"demo/{ledger}\n4\n")
    assert "trusting, from now on" in first.err
    assert stele("verify", ledger).err == ""
    assert stele("checkpoint", "forget", ledger).code == 0
    refused(stele("checkpoint", "forget", ledger), 3, "no saved state")


def test_a_ledger_made_anew_under_the_name_of_a_deleted_one_fails_verification(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is another log, of another origin, which nobody who trusted the first takes for it."""
    for number in range(3):
        stele("document", "put", ledger, "t", f"k{number}", "{}")
    key = stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    assert stele("verify", ledger, "--key", key).code == 0
    with monkeypatch.context() as others_machine:
        others_machine.setenv("XDG_STATE_HOME", str(tmp_path / "others"))
        stele("ledger", "create", ledger, "--no-deletion-protection")
        assert stele("ledger", "delete", ledger).code == 0
        stele("ledger", "create", ledger)
    stele("table", "create", ledger, "t")
    stele("document", "put", ledger, "t", "k0", "{}")
    failed = stele("verify", ledger, "--key", key)
    assert failed.code == 6
    assert f"demo/{ledger}." in failed.err
    for read in (["document", "get", ledger, "t", "k0"], ["query", ledger, "SELECT * FROM t", "--verify"]):
        failed = stele(*read, "--verifier-key", key)
        assert failed.code == 6
        assert f"ledger '{ledger}' was deleted and created again" in failed.err
    advised = failed.err.partition("`stele ")[2].partition("`")[0]
    assert stele(*shlex.split(advised)).code == 0
    own = stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    stele("ledger", "create", "other")
    others = stele("ledger", "show", "other", "-o", "json").json["verifier_key"]
    for trust in ([], ["--key", own], ["--key", others]):
        verified = stele("verify", ledger, *trust)
        assert verified.code == 0, verified.err


def test_a_time_without_a_zone_says_how_it_was_read(stele: Stele, ledger: str) -> None:
    for command in (["get", ledger, "t", "k"], ["list", ledger, "t"]):
        asked = stele("document", *command, "--as-of", "2026-11-23T13:35:31")
        assert "2026-11-23T13:35:31.999999Z" in asked.err


def test_cluster_status(stele: Stele) -> None:
    assert stele("cluster", "status", "-o", "json").json["leader"] == "n0"
    assert stele("cluster", "transfer", "n0", "-o", "json").json == {"leader": "n0"}
    refused(stele("cluster", "transfer"), 5, "no other voter")
    assert re.search(r"^n0 +zone-a +leader", stele("cluster", "status", "--members-only").out, re.MULTILINE)


def test_usage_errors(alone: Stele) -> None:
    refused(alone("nonsense"), 2, "nonsense")
    refused(alone("document", "get", "l"), 2, "TABLE")
    refused(alone("ledger", "list", "-o", "xml"), 2, "xml")
    refused(alone("bulk", "l", "t", "--nonsense"), 2, "nonsense")
    refused(alone("bulk", "l", "t", "f", "--key", "a", "--key-template", "{b}"), 1, "No such file")
    refused(alone("verify"), 2, "--file")
    assert alone("--version").out.strip() == "0.9.0"
    assert "Exit codes" in alone("--help").out


@pytest.mark.parametrize("number", ["null", "none", "0.6", "0x1", ""])
def test_numbers_are_not_guessed(alone: Stele, number: str) -> None:
    """`null`, as jq prints it, would otherwise remove the condition, and 0.6 would be version 1."""
    refused(alone("document", "put", "cars", "t", "k", "{}", "--if-version", number), 2, "--if-version")


def test_an_empty_setting_names_no_file(alone: Stele, monkeypatch: pytest.MonkeyPatch) -> None:
    """It must not turn verification off either, as when the variable in a script is misspelt."""
    monkeypatch.setenv("STELE_POLICY", "")
    refused(alone("document", "get", "cars", "t", "k"), 2, "STELE_POLICY: it is empty")


def test_no_cluster(alone: Stele, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STELE_TIMEOUT_S", "0.2")
    refused(alone("ledger", "list"), 5, "127.0.0.1:9")
    refused(alone("ledger", "list", "--endpoints", "ftp://x"), 1, "endpoint")
    refused(alone("checkpoint", "show", "l", "--verifier-key", "x"), 2, "verifier key")


def test_a_corrected_csv_is_finished_by_the_command_that_was_printed(
    stele: Stele, ledger: str, tmp_path: Path
) -> None:
    """Without the record that was wrong its column looks like numbers."""
    file = tmp_path / "x.csv"
    file.write_text("id,v\n1,1\n2,2\na/b,3\n4,4\n")
    command = ("bulk", ledger, "t", file, "--key", "id")
    loaded = stele(*command)
    assert loaded.code == 4
    printed = re.search("repeat with (.*) to load only them", loaded.err)
    assert printed is not None
    file.write_text("id,v\n1,1\n2,2\n3,3\n4,4\n")
    flags = shlex.split(printed[1])
    finished = stele(*command, *flags, "-o", "json")
    assert (finished.code, finished.json["accepted"], finished.json["duplicates"]) == (0, 4, 3)
    assert stele("document", "get", ledger, "t", "3", "-o", "json").json["data"] == {"id": "3", "v": 3}
    assert stele(*command, *flags[:2], "-o", "json").json["duplicates"] == 4  # The table holds texts.


@pytest.mark.parametrize(
    ("name", "wrong", "emptied"),
    [
        ("x.csv", "v,w\n1,a\n2\n3,c\n", "v,w\n1,a\n,\n3,c\n4,d\n"),
        ("x.json", '{"data":{}}\n{"data":1}\n{"data":{}}\n', '{"data":{}}\n\n{"data":{}}\n{"data":{}}\n'),
        ("x.json", '{"data":1}\n{"data":{}}\n{"data":{}}\n', '\n{"data":{}}\n{"data":{}}\n{"data":{}}\n'),
    ],
)
def test_a_record_may_be_corrected_by_emptying_it(
    stele: Stele, ledger: str, tmp_path: Path, name: str, wrong: str, emptied: str
) -> None:
    """The records after it keep their numbers, and with them the keys that the server made."""
    file = tmp_path / name
    file.write_text(wrong)
    command = ("bulk", ledger, "t", file, "--idempotency-key", "emptied", "-o", "json")
    loaded = stele(*command)
    assert (loaded.code, loaded.json["accepted"], loaded.json["refused"]) == (4, 2, 1)
    file.write_text(emptied)
    finished = stele(*command)
    assert (finished.code, finished.json["accepted"], finished.json["duplicates"]) == (0, 3, 2)


def test_queries(stele: Stele, ledger: str, tmp_path: Path) -> None:
    for key, document in (("a", '{"n":1,"m":"x"}'), ("b", '{"n":2,"o":[3]}')):
        assert stele("document", "put", ledger, "t", key, document).code == 0
    ordered = "SELECT * FROM t ORDER BY n"
    assert stele("query", ledger, ordered).out.splitlines() == ["m  n  o", "x  1  -", "-  2  [3]"]
    assert stele("query", ledger, ordered, "-o", "csv").out == "m,n,o\nx,1,\n,2,[3]\n"
    assert stele("query", ledger, "SELECT o, m FROM t WHERE n = ?", "1", "-o", "csv").out == "o,m\n,x\n"
    assert stele("query", ledger, "SELECT ? AS x", "99999999999999.99").out == "x\n99999999999999.99\n"
    (tmp_path / "q").write_text("SELECT VALUE n FROM t ORDER BY n")
    assert stele("query", ledger, f"@{tmp_path}/q", "-o", "json").json == [1, 2]
    refused(stele("query", ledger, "SELECT * FORM t"), 1, "did you mean FROM?")


def test_a_count_of_the_past_stays_when_another_table_takes_the_name(stele, ledger):
    seq = stele("document", "put", ledger, "t", "k", "{}", "-o", "json").json["seq"]
    for change in ("drop", "create"):
        assert stele("table", change, ledger, "t").code == 0
        assert stele(
            "query", ledger, "SELECT VALUE COUNT(*) FROM t", "--as-of-seq", seq, "-o", "json"
        ).json == [1]
