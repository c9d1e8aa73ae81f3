"""Holds from the command line, against a real node."""

from __future__ import annotations

import io
import time
from collections.abc import AsyncIterator
from datetime import datetime, timedelta, tzinfo
from pathlib import Path
from typing import Any, Self

import msgspec
import pytest

from node.upkeep.clocks import Clocks
from stele.client import TableRules
from stele.client.erasure.inventory import Inventories
from storage.erasure.retention import DAY_US
from tests.cli.conftest import Stele
from tests.client.malice import lie_about
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


def test_a_hold_is_released_by_those_whom_it_names(stele: Stele, ledger: str, tmp_path: Path) -> None:
    key_file, note = tmp_path / "counsel.pem", tmp_path / "counsel.note"
    key = stele("approval", "key", "--sign-as", "counsel", "--key-file", key_file, "-o", "json").json["key"]
    made = stele("hold", "create", ledger, "t", "--reason", "case 17", "--release-key", key, "-o", "json")
    assert made.code == 0, made.err
    hold = made.json["id"]
    assert stele("hold", "release", ledger, "t", hold).code != 0
    signing = ("hold", "sign", ledger, "t", hold, "--key-file", key_file, "--yes", "--name", "counsel")
    assert "without spaces" in stele(*signing[:-1], "our counsel").err
    signed = stele(*signing, "-o", note)
    assert (signed.code, signed.err.count("warning"), "without --policy" in signed.err) == (0, 1, True)
    note.write_bytes(note.read_bytes().replace(b"\n", b"\r\n"))  # As mail programs do.
    released = stele("hold", "release", ledger, "t", hold, "--signed", note, "-o", "json")
    assert (released.code, released.json) == (0, [])
    assert "no hold" in stele(*signing).err


def test_a_release_that_lets_contents_expire_needs_a_confirmation(stele: Stele, ledger: str) -> None:
    hold = stele("hold", "create", ledger, "t", "--reason", "case 17", "-o", "json").json["id"]
    assert stele("retention", "set", ledger, "t", "--keep-days=1", "--erase-after-days=30", "--yes").code == 0
    refused = stele("hold", "release", ledger, "t", hold)
    assert (refused.code, "30 days" in refused.err) == (2, True)
    assert stele("hold", "release", ledger, "t", hold, "--yes", "-o", "json").json == []


def test_a_hold_on_a_dropped_table_names_its_id(stele: Stele, ledger: str, tmp_path: Path) -> None:
    assert stele("document", "put", ledger, "t", "ada", '{"net":4200}').code == 0
    assert stele("table", "drop", ledger, "t").code == 0
    assert stele("table", "create", ledger, "t").code == 0
    tables = "SELECT VALUE tableId FROM information_schema.user_tables WHERE status = 'INACTIVE'"
    (former,) = stele("query", ledger, tables, "-o", "json").json
    counsel = ("--key-file", tmp_path / "counsel.pem")
    key = stele("approval", "key", "--sign-as", "counsel", *counsel, "-o", "json").json["key"]
    placing = ("hold", "create", ledger, former, "--reason", "case 19", "--release-key", key)
    hold = stele(*placing, "-o", "json").json["id"]
    for table, found in (("t", [hold]), (former, [hold]), ("t@9999", [])):
        listed = stele("hold", "list", ledger, table, "-o", "json").json
        assert [each["id"] for each in listed] == found
    erased = stele("erasure", "create", ledger, former, "ada", "--all", "--reason", "asked for")
    assert "on hold" in erased.err
    signed = stele(
        "hold", "sign", ledger, former, hold, *counsel, "--name", "counsel", "--yes", "-o", tmp_path / "note"
    )
    assert signed.code == 0, signed.err
    released = stele("hold", "release", ledger, former, hold, "--signed", tmp_path / "note", "-o", "json")
    assert (released.code, released.json) == (0, [])


def test_a_deletion_does_not_postpone_what_is_explained(
    stele: Stele, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert stele("document", "put", ledger, "t", "ada", '{"net":4200}').code == 0
    assert stele("document", "delete", ledger, "t", "ada").code == 0
    assert stele("retention", "set", ledger, "t", "--keep-days", "10", "--yes").code == 0
    stored_pages = Inventories.stored_pages

    async def aged(*arguments: Any) -> AsyncIterator[list[Any]]:
        """As if the content had been written earlier."""
        async for put, delete in stored_pages(*arguments):
            yield [msgspec.structs.replace(put, at=put.at - timedelta(days=11)), delete]

    monkeypatch.setattr(Inventories, "stored_pages", aged)
    explained = stele("retention", "explain", ledger, "t", "ada", "-o", "json")
    assert explained.json["can_be_erased"].startswith("now"), explained.json


def test_a_dropped_table_keeps_its_retention_and_its_name(stele: Stele, ledger: str) -> None:
    assert stele("document", "put", ledger, "t", "ada", '{"net":4200}').code == 0
    assert stele("retention", "set", ledger, "t", "--keep-days", "10", "--yes").code == 0
    explain = ("retention", "explain", ledger)
    present = stele(*explain, "t", "ada", "-o", "json").json
    assert present["can_be_erased"].startswith("from ")
    former = stele("table", "drop", ledger, "t", "-o", "json").json["id"]
    assert stele("table", "create", ledger, "t").code == 4
    assert stele(*explain, former, "ada", "-o", "json").json == present
    assert stele("retention", "show", ledger, former, "-o", "json").json["keep_days"] == 10


def test_what_is_explained_of_a_dropped_table(stele: Stele, ledger: str) -> None:
    assert stele("document", "put", ledger, "t", "ada", '{"net":4200}').code == 0
    assert (
        stele("retention", "set", ledger, "t", "--keep-days", "0", "--erase-after-days", "10", "--yes").code
        == 0
    )
    explain = ("retention", "explain", ledger)
    present = stele(*explain, "t", "ada", "-o", "json").json
    assert present["can_be_erased"].startswith("now")
    assert stele("policy", "explain", ledger, "t", "ada", "-o", "json").json == present
    former = stele("table", "drop", ledger, "t", "-o", "json").json["id"]
    assert stele(*explain, former, "ada", "-o", "json").json == present
    assert stele("table", "create", ledger, "t").code == 0
    assert stele(*explain, former, "ada", "-o", "json").json == present
    assert stele("retention", "show", ledger, former, "-o", "json").json["erase_after_days"] == 10
    assert stele("hold", "create", ledger, former, "--reason", "case 19").code == 0
    assert stele(*explain, former, "ada", "-o", "json").json["can_be_erased"].startswith("no: on hold")
    assert stele(*explain, "t", "ada").code != 0


def test_an_expiry_is_explained_by_the_corrected_time(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path).start()
    name, at = node.ledger("corrected"), ("--endpoints", node.url, "-o", "json")

    def expiry() -> datetime:
        explained = stele("retention", "explain", name, "cars", "a", *at).json["will_be_erased"]
        return datetime.fromisoformat(explained[:16] + "Z")

    try:
        expiring = ("--keep-days", "0", "--erase-after-days", "3", "--yes")
        assert stele("retention", "set", name, "cars", *expiring, *at).code == 0
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 100 * DAY_US)
            assert stele("document", "put", name, "cars", "a", "{}", *at).code == 0
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 110 * DAY_US)
            written = stele("document", "delete", name, "cars", "a", *at).json["at"]
        corrected = stele("ledger", "correct-time", name, "--reason", "ahead", *at).json["at"]
        assert timedelta(2) < expiry() - datetime.fromisoformat(corrected) <= timedelta(3)
        (listed,) = stele("ledger", "show", name, *at).json["time_corrections"]
        assert datetime.fromisoformat(listed["at"]) == datetime.fromisoformat(corrected)
        assert stele("document", "put", name, "cars", "a", "{}", *at).code == 0
        made = stele("approval", "key", "--sign-as", "a", "--key-file", tmp_path / "a.pem", "-o", "json")
        assert (
            stele("approval", "require", name, "cars", "erase", "--approver", made.json["key"], *at).code == 0
        )
        assert timedelta(2) < expiry() - datetime.fromisoformat(written) <= timedelta(3)
    finally:
        node.stop()


def test_what_is_explained_of_an_erasure(stele: Stele, ledger: str, tmp_path: Path) -> None:
    explain = ("retention", "explain", ledger, "t", "ada", "-o", "json")
    for salary in (4200, 4300):
        assert stele("document", "put", ledger, "t", "ada", f'{{"net":{salary}}}').code == 0
    expiring = ("--keep-days", "0", "--erase-after-days", "9", "--yes")
    assert stele("retention", "set", ledger, "t", *expiring).code == 0
    erase = ("erasure", "create", ledger, "t", "ada", "--reason", "asked for", "-o", "json")
    assert stele(*erase, "--versions", "0").code == 0
    assert stele(*explain).json["can_be_erased"].startswith("now, by"), "version 1 has its content"
    key = stele("approval", "key", "--sign-as", "a", "--key-file", tmp_path / "a.pem", "-o", "json").json[
        "key"
    ]
    assert stele("approval", "require", ledger, "t", "erase", "--approver", key).code == 0
    assert stele(*explain).json["can_be_erased"] == "now, with the approval of 1 of 1 approvers"
    request = stele("approval", "erase", ledger, "t", "ada", "--reason", "asked for", "-o", "json").json["id"]
    sign = ("--sign-as", "a", "--key-file", tmp_path / "a.pem", "--yes", "-o", "json")
    seq = stele("approval", "sign", ledger, request, *sign).json["seq"]
    explained = stele(*explain).json
    assert (explained["can_be_erased"], explained["will_be_erased"]) == (2 * (f"erased by block {seq}",))


class _Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_a_signer_reads_which_hold_is_released(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    key_file, note = tmp_path / "counsel.pem", tmp_path / "counsel.note"
    key = stele("approval", "key", "--sign-as", "counsel", "--key-file", key_file, "-o", "json").json["key"]
    placing = ("hold", "create", ledger, "t", "--reason", "case 17", "--prefix", "2026-", "--future")
    hold = stele(*placing, "--release-key", key, "-o", "json").json["id"]
    sign = ("hold", "sign", ledger, "t")
    counsel = ("--key-file", key_file, "--name", "counsel", "-o", note)
    monkeypatch.setattr("sys.stdin", io.StringIO())
    assert "without a terminal" in stele(*sign, hold, *counsel).err
    monkeypatch.setattr("sys.stdin", _Terminal("n\n"))
    declined = stele(*sign, hold, *counsel)
    assert (declined.code, note.exists()) == (1, False)
    assert "reason  case 17" in declined.err
    assert "keys that begin with '2026-'" in declined.err
    monkeypatch.setattr("sys.stdin", _Terminal("y\n"))
    assert stele(*sign, hold, *counsel).code == 0
    note.unlink()

    monkeypatch.setattr("sys.stdin", io.StringIO())
    shown = tmp_path / "shown.json"
    text = stele("hold", "show", ledger, "t", hold, "-o", "json").out
    for changed, code in (("{}", 1), (text.replace("case 17", "case 18"), 6), (text, 0)):
        shown.write_text(changed, encoding="utf-8")
        assert stele(*sign, f"@{shown}", *counsel).code == code
        assert note.exists() is (code == 0)
    assert stele("hold", "release", ledger, "t", hold, "--signed", note).code == 0


def test_a_hold_that_covers_nothing_is_refused(stele: Stele, ledger: str) -> None:
    assert stele("document", "put", ledger, "t", "2026-ada", "{}").code == 0
    for covered, is_mistaken in (
        (("--key", "2026-ada"), False),
        (("--key", "2026-adda"), True),
        (("--prefix", "2026"), False),
        (("--prefix", "2062"), True),
        ((), False),
    ):
        command = "hold", "create", ledger, "t", "--reason", "case 17", *covered
        placed = stele(*command)
        if is_mistaken:
            assert (placed.code, "--future" in placed.err) == (1, True), placed.err
            placed = stele(*command, "--future")
        assert (placed.code, "warning" in placed.err) == (0, False), placed.err
    assert len(stele("hold", "list", ledger, "t", "-o", "json").json) == 5
    assert stele("hold", "create", ledger, "tt", "--reason", "case 17").code == 3
    assert stele("table", "create", ledger, "empty").code == 0
    assert stele("hold", "create", ledger, "empty", "--reason", "case 17").code == 0


class _InThreeDays(datetime):
    @classmethod
    def now(cls, tz: tzinfo | None = None) -> Self:
        return super().now(tz) + timedelta(days=3)


def test_a_retention_that_cannot_be_undone_is_confirmed(
    stele: Stele, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert stele("document", "put", ledger, "t", "ada", "{}").code == 0
    setting = ("retention", "set", ledger, "t", "--keep-days")
    monkeypatch.setattr("sys.stdin", io.StringIO())
    assert "not 36501" in stele(*setting, "36501").err
    refused = stele(*setting, "36500")
    assert (refused.code, "--yes" in refused.err) == (2, True)
    monkeypatch.setattr("sys.stdin", _Terminal("n\n"))
    declined = stele(*setting, "36500")
    assert (declined.code, "never be lowered" in declined.err) == (1, True)
    monkeypatch.setattr("sys.stdin", _Terminal("n\n"))
    declined = stele(*setting, "0", "--erase-after-days", "1")
    assert (declined.code, "within minutes: 0 " in declined.err) == (1, True), declined.err
    assert stele("retention", "show", ledger, "t", "-o", "json").json["keep_days"] is None
    with monkeypatch.context() as later:
        later.setattr("stele.cli.erasures.retention.datetime", _InThreeDays)
        later.setattr("sys.stdin", _Terminal("n\n"))
        assert "within minutes: 1 " in stele(*setting, "0", "--erase-after-days", "1").err
    monkeypatch.setattr("sys.stdin", _Terminal("y\n"))
    assert stele(*setting, "5", "--erase-after-days", "9").code == 0
    monkeypatch.setattr("sys.stdin", io.StringIO())
    for harmless in ("5", "9"), ("5", "10"), ("5", "never"):
        assert stele(*setting, harmless[0], "--erase-after-days", harmless[1]).code == 0


def test_a_node_cannot_suppress_a_question(
    stele: Stele, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    trust = "--verifier-key", stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    setting = "retention", "set", ledger, "t", *trust
    assert stele(*setting, "--keep-days", "1", "--erase-after-days", "9", "--yes").code == 0
    hold = stele("hold", "create", ledger, "t", "--reason", "a case", "-o", "json").json["id"]
    lie_about(monkeypatch, TableRules, keep_days=5, erase_after_days=None)
    for command in (("hold", "release", ledger, "t", hold, *trust), (*setting, "--keep-days", "5")):
        asked = stele(*command)
        assert (asked.code, "--yes" in asked.err) == (2, True), asked.err


@pytest.mark.parametrize("added", [5, None])
def test_a_node_cannot_change_an_expiry_that_is_to_stay(
    stele: Stele, ledger: str, added: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    trust = "--verifier-key", stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    setting = "retention", "set", ledger, "t", "--yes", "-o", "json", *trust
    assert stele(*setting, "--keep-days", "1", "--erase-after-days", "900").code == 0
    assert stele(*setting, "--keep-days", "2").json["erase_after_days"] == 900
    altered = msgspec.json.encode({"keep_days": 5, "erase_after_days": added})
    monkeypatch.setattr("stele.client.tables.retention.encode_json", lambda _: altered)
    assert stele(*setting, "--keep-days", "5").code == 6
