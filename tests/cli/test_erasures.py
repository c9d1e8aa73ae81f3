"""stele erasure, against a node that allows it."""

from __future__ import annotations

import csv
from uuid import uuid4

import msgspec
import pytest

from stele.cli.erasures.commands import parse_versions
from stele.cli.process.exits import UsageError
from stele.client import Erasure, Ledger
from stele.client.erasure.versions import Erasures
from stele.client.tables.retention import Retentions
from stele.verify.proof import Proven
from tests.cli.conftest import Stele


@pytest.mark.system
def test_an_erasure_is_made_watched_and_shown(stele: Stele, ledger: str) -> None:
    for n in range(4):
        assert stele("document", "put", ledger, "t", "who", f'{{"n":{n}}}').code == 0
    done = stele(
        *(
            "erasure",
            "create",
            ledger,
            "t",
            "who",
            "--versions",
            "0,2-3",
            "--reason",
            "asked for",
            "-o",
            "json",
        )
    )
    assert done.code == 0, done.err
    assert done.json["complete"]
    assert done.json["versions"] == [[0, 0], [2, 3]]
    assert [(each["id"], each["complete"]) for each in done.json["replicas"]] == [("n0", True)]
    seq = done.json["seq"]
    assert f"erased: block {seq} of ledger {ledger}" in done.err
    history = csv.DictReader(stele("document", "history", ledger, "t", "who", "-o", "csv").out.splitlines())
    assert [each["erased"] for each in history] == [str(seq), str(seq), "", str(seq)]

    shown = stele("erasure", "show", ledger, seq, "--wait", "-o", "json")
    assert shown.json == done.json
    table = stele("erasure", "show", ledger, seq).out
    assert "asked for" in table
    assert table.splitlines()[-1].startswith("n0  true")
    assert stele("document", "get", ledger, "t", "who").code == 3
    assert stele("erasure", "create", ledger, "t", "who", "--version", 1, "--reason", "slip").code == 2
    assert stele("document", "get", ledger, "t", "who", "--version", 1).code == 0

    again = stele("erasure", "create", ledger, "t", "who", "--versions", "2", "--reason", "again")
    assert again.code == 4, again.err
    rest = stele(
        "erasure", "create", ledger, "t", "who", "--all", "--reason", "the rest", "--no-wait", "-o", "json"
    )
    assert rest.json["versions"] == [[1, 1]]


@pytest.mark.system
@pytest.mark.parametrize("lie", ["other key", "fewer versions", "earlier erasure", "already erased"])
@pytest.mark.parametrize("chosen", ["--all", "--versions=0-1"])
def test_only_the_requested_erasure_is_proved(
    stele: Stele, ledger: str, lie: str, chosen: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for key in ("who", "other"):
        assert stele("document", "put", ledger, "t", key, "{}").code == 0
    trust = "--verifier-key", stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    command = "erasure", "create", ledger, "t", "who", "--reason", "asked for", "--no-wait", *trust
    earlier = stele(*command, "--all", "-o", "json").json["seq"] if lie == "earlier erasure" else None
    assert stele("document", "put", ledger, "t", "who", "{}").code == 0
    erase = Erasures.send_erasure

    async def lying(own: Erasures, table: str, key: str, _: object, reason: str, _key: str) -> Erasure:
        if earlier is not None:
            return await own.erasure(earlier)
        if lie == "already erased":
            for _ in range(2):
                await erase(own, table, "other", "all", reason, uuid4().hex)
        made = await erase(own, table, "other" if lie == "other key" else key, [0], reason, uuid4().hex)
        return msgspec.structs.replace(made, key=key)

    with monkeypatch.context() as patch:
        patch.setattr(Erasures, "send_erasure", lying)
        assert stele(*command, chosen).code == 6
    done = stele(*command, chosen)
    assert (done.code, "warning" in done.err) == (0, False), done.err
    assert stele(*command, chosen).code == 4


def test_erasures_from_dropped_tables_with_a_key(stele: Stele, ledger: str) -> None:
    for key in ("who", "other"):
        assert stele("document", "put", ledger, "t", key, "{}").code == 0
    trust = "--verifier-key", stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    assert stele("table", "drop", ledger, "t").code == 0
    done = stele("erasure", "create", ledger, "t", "who", "--all", "--reason", "x", *trust, "-o", "json")
    assert (done.code, "warning" in done.err) == (0, False), done.err
    assert stele("table", "create", ledger, "t").code == 0
    done = stele("erasure", "create", ledger, done.json["table"], "other", "--all", "--reason", "x", *trust)
    assert (done.code, "not proved" in done.err) == (0, True), done.err


def test_what_cannot_be_erased_is_said(stele: Stele, ledger: str) -> None:
    assert stele("erasure", "create", ledger, "t", "who", "--all", "--reason", "x").code == 3
    assert stele("erasure", "create", ledger, "t", "who", "--reason", "x").code == 2
    both = stele("erasure", "create", ledger, "t", "who", "--all", "--versions", "1", "--reason", "x")
    assert both.code == 2
    assert stele("erasure", "create", ledger, "t", "who", "--all").code == 2  # without a reason
    assert stele("erasure", "show", ledger, 0).code == 3  # a block, and no erasure


@pytest.mark.parametrize("text", ["", "x", "1,", "-3", "3-1", "0-1000", "1.5", "٣"])
def test_versions_that_are_none(text: str) -> None:
    with pytest.raises(UsageError):
        parse_versions(text)


def test_versions_may_be_ranges() -> None:
    assert parse_versions("0, 3-5,4") == [0, 3, 4, 5]


@pytest.mark.system
@pytest.mark.parametrize("chosen", ["--all", "--versions=0-1"])
@pytest.mark.parametrize("is_proof_old", [False, True])
def test_a_replayed_erasure_does_not_stand_for_later_versions(
    stele: Stele, ledger: str, chosen: str, monkeypatch: pytest.MonkeyPatch, *, is_proof_old: bool
) -> None:
    trust = "--verifier-key", stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    command = "erasure", "create", ledger, "t", "who", "--reason", "asked for", "--no-wait", *trust
    proofs, proved_table = [], Retentions.proved_table

    async def recording(own: Retentions, table: str, key: str) -> Proven:
        proofs.append(await proved_table(own, table, key))
        return proofs[0 if is_proof_old else -1]

    monkeypatch.setattr(Retentions, "proved_table", recording)
    assert stele("document", "put", ledger, "t", "who", "{}").code == 0
    earlier = stele(*command, "--all", "-o", "json").json["seq"]
    assert stele("document", "put", ledger, "t", "who", "{}").code == 0
    monkeypatch.setattr(Erasures, "send_erasure", lambda own, *_, **__: own.erasure(earlier))
    done = stele(*command, chosen, "--idempotency-key", "new")
    if is_proof_old and chosen == "--all":
        assert "version 1" in done.err
    else:
        assert done.code == 6


def test_a_table_that_is_swapped_does_not_count_as_erased(
    stele: Stele, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert stele("document", "put", ledger, "t", "who", "{}").code == 0
    trust = "--verifier-key", stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    erase = Erasures.send_erasure

    async def swapping(own: Erasures, table: str, key: str, _: object, reason: str, _key: str) -> Erasure:
        session = own._session
        here = Ledger(session.transport, ledger, None, session.memory, session.written)
        await here.drop_table(table)
        await here.create_table(table)
        await here.put(table, key, {})
        await erase(own, table, key, "all", reason, uuid4().hex)
        return await erase(own, table, key, "all", reason, uuid4().hex)

    monkeypatch.setattr(Erasures, "send_erasure", swapping)
    assert stele("erasure", "create", ledger, "t", "who", "--all", "--reason", "x", *trust).code == 6


def test_a_repeated_erasure_leaves_later_versions_and_says_so(stele: Stele, ledger: str) -> None:
    trust = "--verifier-key", stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    command = "erasure", "create", ledger, "t", "who", "--all", "--reason", "x", "--idempotency-key", "once"
    assert stele("document", "put", ledger, "t", "who", "{}").code == 0
    assert [stele(*command, *trust).code for _ in range(2)] == [0, 0]
    assert stele("document", "put", ledger, "t", "who", "{}").code == 0
    assert stele(*command, *trust).code == 6
    assert stele("document", "get", ledger, "t", "who").code == 0
