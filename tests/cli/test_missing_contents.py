"""Contents that are missing: destroyed on a node's disk, hidden, or erased during a verification."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from stele.client import BlockingClient, BlockingLedger, Ledger
from storage.apply import erasure
from storage.journal import blocks
from storage.rows import RevisionRow
from tests.cli.conftest import Stele
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


@pytest.fixture
def node(alone: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path).start()
    served.ledger("shop")
    monkeypatch.setenv("STELE_ENDPOINTS", served.url)
    monkeypatch.chdir(tmp_path)
    assert alone("document", "put", "shop", "cars", "k", '{"secret":1}').code == 0
    yield served
    served.stop()


@pytest.mark.usefixtures("node")
@pytest.mark.parametrize("fault", ["marked on disk", "hidden", "marked only when asked"])
def test_a_content_without_an_erasure_fails(
    alone: Stele, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    honest = blocks._encoded_revision

    def shown(leaf: bytes, row: RevisionRow, shows: Any, later: range) -> bytes:
        if b"secret" not in row.payload:
            return honest(leaf, row, shows, later)
        is_export = later.start > 0
        if fault == "hidden" or (fault == "marked only when asked" and is_export):
            return b'{"leaf":%b}' % leaf
        return honest(leaf, row._replace(salt=b"", payload=b"", erased_by=1000), shows, later)

    monkeypatch.setattr(blocks, "_encoded_revision", shown)
    for command in ("verify shop", "audit shop --copy copy", "report create shop --begin 2026-01-01"):
        failed = alone(*command.split())
        assert failed.code == 6, (command, failed.out, failed.err)
    assert "<strong>NOT VERIFIED</strong>" in Path("shop.html").read_text()
    assert alone("export", "shop", "-o", "shop.ndjson").code == 4
    if fault == "marked on disk":
        assert alone("export", "shop", "-o", "shop.ndjson", "--without-contents").code == 0
        failed = alone("verify", "--file", "shop.ndjson")
        assert (failed.code, "erased by block 1000" in failed.err) == (6, True)


@pytest.mark.usefixtures("node")
@pytest.mark.parametrize("command", ["verify shop -o json", "report create shop --begin 2026-01-01"])
def test_an_erasure_during_a_verification_is_proved(
    alone: Stele, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    export = BlockingLedger.export

    def overtaken(journal: BlockingLedger, *span: Any) -> Iterator[bytes]:
        if journal.name == "shop" and span[0] == 0:
            journal.erase("cars", "k", "all", reason="meanwhile")
        return export(journal, *span)

    monkeypatch.setattr(BlockingLedger, "export", overtaken)
    done = alone(*command.split())
    assert (done.code, "except" in done.out + done.err) == (0, False), done.err
    if command.startswith("report"):
        assert "meanwhile" in Path("shop.html").read_text()


@pytest.mark.parametrize("rule", ["hold", "retention", "hold after the end", "none"])
@pytest.mark.parametrize(
    "command", ["verify shop", "audit shop --copy copy", "report create shop --begin 2026-01-01"]
)
def test_an_erasure_during_a_verification_must_keep_the_rules(
    alone: Stele, node: ServedNode, monkeypatch: pytest.MonkeyPatch, command: str, rule: str
) -> None:
    monkeypatch.setattr(erasure, "contents_kept", lambda *_: None)
    monkeypatch.setattr(erasure, "erasure_refusal", lambda *_: None)
    if rule == "hold":
        assert alone("hold", "create", "shop", "cars", "--reason", "lawsuit").code == 0
    if rule == "retention":
        assert alone("retention", "set", "shop", "cars", "--keep-days", "9", "--yes").code == 0
    export, blocking_export = Ledger.export, BlockingLedger.export

    def erase(name: str, from_seq: int) -> None:
        if (name, from_seq) == ("shop", 0):
            with BlockingClient(node.url) as client:
                if rule == "hold after the end":
                    client.ledger("shop").place_hold("cars", reason="lawsuit")
                client.ledger("shop").erase("cars", "k", "all", reason="meanwhile")

    def blocking_overtaken(journal: BlockingLedger, *span: Any) -> Iterator[bytes]:
        erase(journal.name, span[0])
        return blocking_export(journal, *span)

    async def overtaken(journal: Ledger, *span: Any, **options: Any) -> AsyncIterator[bytes]:
        await asyncio.to_thread(erase, journal.name, span[0])
        async for line in export(journal, *span, **options):
            yield line

    monkeypatch.setattr(BlockingLedger, "export", blocking_overtaken)
    monkeypatch.setattr(Ledger, "export", overtaken)
    done = alone(*command.split())
    assert done.code == (0 if rule == "none" else 6), (done.out, done.err)
    if rule != "none":
        said = Path("shop.html").read_text() if command.startswith("report") else done.err
        assert ("kept for 9 days" if rule == "retention" else "which is on hold") in said
    elif command.startswith("audit"):
        assert "except" not in done.out
        monkeypatch.setattr(Ledger, "export", export)
        for options in ([], ["--from-start"]):
            assert alone(*command.split(), *options, "-o", "json").json["result"] == "holds"


def test_a_file_that_lacks_contents_is_no_plain_success(alone: Stele, node: ServedNode) -> None:
    described = node.ask("GET", "/v1/ledgers/shop").json
    size = alone("verify", "shop", "-o", "json").json["size"]
    assert (
        alone("erasure", "create", "shop", "cars", "k", "--all", "--reason", "later", "--no-wait").code == 0
    )
    assert alone("export", "shop", "--to", size, "-o", "early.ndjson").code == 0
    command = "verify", "--key", described["verifier_key"], "-o", "json", "--file"
    refused = alone(*command, "early.ndjson")
    assert (refused.code, refused.out, "without a proved erasure" in refused.err) == (1, "", True)
    done = alone(*command, "early.ndjson", "--without-contents")
    assert (done.code, done.json["result"]) == (0, "verified, except for the contents of 1 revision")
    assert alone("export", "shop", "-o", "whole.ndjson").code == 0
    assert alone(*command, "whole.ndjson").json["result"] == "verified"
