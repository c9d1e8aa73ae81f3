"""A node has outside witnesses cosign its checkpoints, and keeps what they sign; nothing waits for them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.config import ConfigInvalid
from node.trust.checkpoints import Demand
from node.trust.keys.key_rotation import rotate_replica
from node.trust.quorum import CosignerQuorum
from node.trust.witnessing import read_witnesses
from stele.client import Client
from stele.client import TrustPolicy as ClientPolicy
from stele.format.cosignature import Cosigner
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.note import VerifierKey
from stele.verify.policy import TrustPolicy
from stele.witness.records import Records
from stele.witness.server import WitnessService
from storage.check import fsck
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system


NAME = "witness.example/w1"


class Setting:
    """A node whose settings name a witness, and the witness, which may come later."""

    def __init__(self, directory: Path, others: str = "", interval_s: float = 0.05) -> None:
        """`others` are more lines of the file of witnesses."""
        self.directory = directory
        self.cosigner = Cosigner(NAME, Ed25519PrivateKey.generate())
        self.port = free_port()
        self.policy_file = directory / "witnesses.policy"
        self.policy_file.write_text(
            f"witness w1 {self.cosigner.verifier_key()} http://127.0.0.1:{self.port}\n{others}quorum w1\n"
        )
        settings = {"witnesses_file": self.policy_file, "witness_interval_s": interval_s}
        self.node = ServedNode(directory, settings).start()
        self.ledger = self.node.ledger("watched")

    def put(self, key: str) -> None:
        path = f"/v1/ledgers/{self.ledger}/tables/cars/documents/{key}"
        assert self.node.ask("PUT", path, {"n": 1}).status == 201
        assert self.node.ask("GET", f"{path}?proof=true").status == 200  # which needs a seal

    def log_key(self) -> VerifierKey:
        return VerifierKey.parse(self.node.ask("GET", f"/v1/ledgers/{self.ledger}").json["verifier_key"])

    def client_policy(self) -> str:
        """The log, its only replica, and the witness or another one, which is away for good."""
        away = Cosigner("witness.example/away", Ed25519PrivateKey.generate()).verifier_key()
        keys = self.node.ask("GET", "/v1/cluster/keys").json["replicas"][0]["verifier_keys"]
        return (
            f"log {self.log_key()}\nwitness n0 {keys[0]}\n{self.policy_file.read_text().splitlines()[0]}\n"
            f"witness away {away} http://127.0.0.1:9\n"
            "group outside any away w1\ngroup both all n0 outside\nquorum both\n"
        )

    def checkpoint(self, required: int = 1) -> str:
        """The newest one that the node's own key has cosigned."""
        path = f"/v1/ledgers/{self.ledger}/checkpoint?cosignatures={required}"
        answer = self.node.ask("GET", path)
        assert answer.status == 200, answer.body
        return answer.body.decode()

    @asynccontextmanager
    async def witness(self) -> AsyncIterator[None]:
        records = Records(self.directory / "witness")
        service = WitnessService(self.cosigner, [self.log_key()], records)
        runner = web.AppRunner(service.application(), access_log=None)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", self.port).start()
        try:
            yield
        finally:
            await runner.cleanup()
            records.close()


async def test_a_witness_cosigns_what_grows_and_its_lines_are_kept_and_served(tmp_path: Path) -> None:
    setting = Setting(tmp_path)
    setting.put("a")
    assert NAME not in setting.checkpoint()  # it is away, which holds up nothing
    log = setting.log_key()
    policy = TrustPolicy.k_of_n(log, [VerifierKey.parse(setting.cosigner.verifier_key())], 1)
    async with setting.witness():
        await asyncio.to_thread(eventually, lambda: NAME in setting.checkpoint(), "the witness cosigns")
        first = parse_checkpoint(setting.checkpoint(), policy)
        setting.put("b")
        await asyncio.to_thread(
            eventually,
            lambda: f"\n{first.size}\n" not in (note := setting.checkpoint()) and NAME in note,
            "it cosigns the next one",
        )
        later = parse_checkpoint(setting.checkpoint(), policy)
        assert later.size > first.size
        # A client whose policy needs the witness waits for its word on the very newest seal.
        trust = ClientPolicy.parse(setting.client_policy())
        async with Client([setting.node.url], trust=trust) as client:
            ledger = client.ledger(setting.ledger)
            for n in range(3):
                await ledger.put("cars", "c", {"n": n})
                assert (await ledger.get("cars", "c")).data == {"n": n}
            newest = await ledger.checkpoint()
            assert NAME in newest.note
    # Whom nobody here asks cannot be waited for.
    known = setting.cosigner.key_id.hex()
    for cosigners, status in ((f"2(00000000,{known})", 409), (f"1(00000000,{known})", 200)):
        path = f"/v1/ledgers/{setting.ledger}/checkpoint?cosigners={cosigners}"
        assert (await asyncio.to_thread(setting.node.ask, "GET", path)).status == status
    # Kept, with the witness gone, and no replica: who waits for two of them waits in vain.
    kept = setting.node.ask("GET", f"/v1/ledgers/{setting.ledger}/checkpoints?from_size=0").json[
        "checkpoints"
    ]
    witnessed = [each["size"] for each in kept if NAME in each["note"]]
    assert {first.size, later.size} <= set(witnessed)
    found = setting.node.node.services.signing.checkpoints
    assert found.cosigned(setting.ledger, Demand(1), later.size) is not None
    assert found.cosigned(setting.ledger, Demand(2), 0) is None
    assert found.fulfils(
        setting.ledger, later.size, Demand(1, CosignerQuorum.parse(setting.cosigner.key_id.hex()))
    )
    await asyncio.to_thread(setting.node.stop)
    assert fsck.check(tmp_path / "data").findings == []


async def test_a_reader_learns_which_witness_is_missing_and_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.limits.COSIGNATURES_TIMEOUT_S", 0.5)
    setting = Setting(tmp_path)
    setting.put("a")
    key_id = setting.cosigner.key_id.hex()
    path = f"/v1/ledgers/{setting.ledger}/checkpoint?cosigners={key_id}"

    def problem() -> str:
        answer = setting.node.ask("GET", path)
        assert (answer.status, answer.json["type"]) == (503, "urn:stele:problem:not-cosigned")
        return str(answer.json["detail"])

    await asyncio.to_thread(
        eventually, lambda: f"missing: {NAME} (witness {NAME} at http" in problem(), "the reason is known"
    )

    async def refuse(request: web.Request) -> web.Response:
        return web.Response(status=404, text="unknown log")

    application = web.Application()
    application.router.add_post("/add-checkpoint", refuse)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", setting.port).start()
    await asyncio.to_thread(
        eventually, lambda: "refuses (404): unknown log" in problem(), "its refusal is passed on"
    )
    await runner.cleanup()
    await asyncio.to_thread(setting.node.stop)


class Lines:
    """Takes the place of a module's logger, whatever other tests have configured."""

    def __init__(self) -> None:
        self.events: list[str] = []

    def info(self, event: str, **_: object) -> None:
        self.events.append(event)

    warning = error = info

    def count(self, words: str) -> int:
        return sum(words in event for event in self.events)


async def test_a_witness_takes_all_ledgers_of_a_cluster_and_changes_alone_are_logged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its log list names one ledger. Others are created later, and $system always was there."""
    said = Lines()
    monkeypatch.setattr("node.trust.witnessing._log", said)
    setting = Setting(tmp_path)
    setting.put("a")
    await asyncio.to_thread(eventually, lambda: said.count("does not cosign") > 0, "the witness is missed")
    await asyncio.sleep(0.3)  # Several rounds.
    async with setting.witness():
        later = setting.node.ledger("later")
        for ledger in (later, "$system"):
            path = f"/v1/ledgers/{ledger}/checkpoint"
            await asyncio.to_thread(
                eventually,
                partial(lambda at: NAME in setting.node.ask("GET", at).body.decode(), path),
                ledger,
            )
    assert (said.count("is cosigning again"), said.count("does not cosign")) == (1, 1)
    await asyncio.to_thread(setting.node.stop)


async def test_a_witness_that_hangs_keeps_no_other_from_cosigning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("stele.client.trust.witnesses.ATTEMPT_TIMEOUT_S", 3_600.0)

    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.Event().wait()

    hanging = await asyncio.start_server(hang, "127.0.0.1", 0)
    port = hanging.sockets[0].getsockname()[1]
    silent = Cosigner("witness.example/silent", Ed25519PrivateKey.generate())
    setting = Setting(tmp_path, f"witness silent {silent.verifier_key()} http://127.0.0.1:{port}\n")
    async with setting.witness():
        for key in ("a", "b"):
            setting.put(key)
            await asyncio.to_thread(
                eventually, lambda: NAME in setting.checkpoint(), "the other witness cosigns"
            )
    hanging.close()
    await asyncio.to_thread(setting.node.stop)


async def test_a_change_of_keys_is_witnessed_at_once(tmp_path: Path) -> None:
    """Clients pass from the former keys to the new ones by that checkpoint; the next change may come soon."""
    setting = Setting(tmp_path, interval_s=3_600)
    async with setting.witness():
        await asyncio.to_thread(rotate_replica, setting.node.config, ml_dsa=False)
        path = "/v1/ledgers/$system/checkpoint"
        await asyncio.to_thread(
            eventually, lambda: NAME in setting.node.ask("GET", path).body.decode(), "it is witnessed"
        )
    await asyncio.to_thread(setting.node.stop)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (None, "No such file"),
        ("quorum nobody\n", "witnesses_file"),
        ("quorum none\n", "names no witness with a URL"),
    ],
)
def test_a_file_that_names_no_witness_is_said(tmp_path: Path, text: str | None, says: str) -> None:
    path = tmp_path / "witnesses.policy"
    if text is not None:
        path.write_text(text)
    with pytest.raises(ConfigInvalid, match=says):
        read_witnesses(path)
