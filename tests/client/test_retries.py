"""What is sent again, what is not, and what the caller learns. Each server fails on purpose."""

from __future__ import annotations

import asyncio
import ssl
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from node import certificates
from node.certificates import credential_files
from stele.client import (
    BlockingClient,
    Client,
    Conflict,
    Gone,
    InProcessMemory,
    Invalid,
    NotFound,
    OutcomeUnknown,
    Problem,
    ServerFailed,
    TrustPolicy,
    Unavailable,
    VerificationFailed,
    VersionMismatch,
)
from stele.client import client as client_module
from stele.client import errors as kinds
from stele.client.errors import error_of, parse_problem
from stele.client.transport import hang_detection, retry
from stele.client.trust.memory import CarriedPolicy
from stele.format.expiring_key import expires_at
from tests.client.log import Log
from tests.client.served import drop, problem, serving
from tests.ports import free_port

pytestmark = pytest.mark.system


SOON_S = 2.0
"""A deadline for servers that never do what is asked. A busy machine sends the first request before it."""

WRITTEN = {"table": "t", "key": "k", "version": 0, "seq": 2, "tx": "0" * 32, "at": "2026-01-01T00:00:00.5Z"}


class Scripted:
    """Answers with the given steps in turn, then with success; keeps what it was asked."""

    def __init__(self, *steps: web.Response | str) -> None:
        self.steps = list(steps)
        self.requests: list[web.Request] = []

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.requests.append(request)
        await request.read()
        step = self.steps.pop(0) if self.steps else web.json_response(WRITTEN)
        return drop(request) if isinstance(step, str) else step

    @property
    def keys(self) -> set[str | None]:
        return {request.headers.get("Idempotency-Key") for request in self.requests}


async def test_a_dropped_connection_is_retried_under_the_same_key() -> None:
    server = Scripted("drop", "drop", problem("no-leader", 503, retryable=True))
    async with serving(server.handle) as url, Client([url]) as client:
        assert (await client.ledger("cars").put("t", "k", {"a": 1})).seq == 2
    assert len(server.requests) >= 4
    assert len(server.keys) == 1
    assert None not in server.keys


async def test_a_request_that_is_not_idempotent_is_repeated_only_after_a_rate_limit() -> None:
    server = Scripted(
        problem("rate-limited", 429, retryable=True), problem("overloaded", 503, retryable=True)
    )
    async with serving(server.handle) as url, Client([url]) as client:
        with pytest.raises(Unavailable):
            await client.ledger("cars").place_hold("t", reason="case 17")
    assert len(server.requests) == 2


async def test_a_request_that_is_not_idempotent_passes_over_starting_nodes_once() -> None:
    starting = Scripted(*[problem("starting", 503, retryable=True) for _ in range(3)])
    server = Scripted(web.json_response({"leader": "n2"}))
    async with serving(starting.handle) as first, serving(server.handle) as second:
        async with Client([first, second]) as client:
            assert await client.transfer_leadership() == "n2"
        async with Client([first]) as client:
            with pytest.raises(Unavailable) as refused:
                await client.transfer_leadership()
        async with Client([first, second]) as client:
            with pytest.raises(Unavailable):
                await client.readiness()
    assert refused.value.slug == "starting"
    assert (len(starting.requests), len(server.requests)) == (3, 1)


async def test_a_key_of_the_client_lasts_thirty_days() -> None:
    server = Scripted()
    before_us = time.time_ns() // 1000
    async with serving(server.handle) as url, Client([url]) as client:
        await client.ledger("cars").put("t", "k", {})
    (key,) = server.keys
    expires_us = expires_at(key or "")
    assert expires_us is not None
    assert 30 <= (expires_us - before_us) / 86_400_000_000 <= 31.1


async def test_the_callers_key_is_used() -> None:
    server = Scripted()
    async with serving(server.handle) as url, Client([url]) as client:
        await client.ledger("cars").put("t", "k", {}, idempotency_key="order-1")
    assert server.keys == {"order-1"}


async def test_an_endpoint_that_is_down_is_passed_over(monkeypatch: pytest.MonkeyPatch) -> None:
    waits: list[object] = []

    def wait_s(*failure: object) -> float:
        waits.append(failure)
        return 0.0

    monkeypatch.setattr(retry, "wait_s", wait_s)
    server = Scripted()
    async with serving(server.handle) as url:
        dead = f"http://127.0.0.1:{free_port()}"
        async with Client([dead, url]) as client:
            for _ in range(5):
                await client.ledger("cars").put("t", "k", {})
    assert (len(server.requests), waits) == (5, [])


@pytest.mark.parametrize("slug", ["no-leader", "outcome-unknown", "shutting-down", "log-key-missing"])
async def test_a_change_of_leader_is_not_waited_for_longer_than_it_takes(slug: str) -> None:
    server = Scripted(problem(slug, 503, retryable=True, headers={"Retry-After": "10"}))
    async with serving(server.handle) as url, Client([url]) as client:
        started_s = time.monotonic()
        await client.ledger("cars").put("t", "k", {})
        assert time.monotonic() - started_s < 9


@pytest.mark.parametrize("slug", ["not-a-member", "starting"])
async def test_a_node_that_was_removed_or_starts_is_passed_over(slug: str) -> None:
    refusal = problem(slug, 503, retryable=True, headers={"Retry-After": "10"})
    useless, server = Scripted(*[refusal] * 50), Scripted()
    async with (
        serving(useless.handle) as first,
        serving(server.handle) as second,
        Client([first, second]) as client,
    ):
        started_s = time.monotonic()
        for _ in range(5):
            await client.ledger("cars").put("t", "k", {})
        assert time.monotonic() - started_s < 9
    assert len(server.requests) == 5


async def test_retry_after_is_obeyed() -> None:
    server = Scripted(problem("overloaded", 503, retryable=True, headers={"Retry-After": "1"}))
    async with serving(server.handle) as url, Client([url]) as client:
        started_s = time.monotonic()
        await client.ledger("cars").put("t", "k", {})
        assert time.monotonic() - started_s > 0.9


async def test_what_cannot_help_is_not_sent_again() -> None:
    server = Scripted(problem("version-mismatch", 412, current_version=4, request_id="r-1"))
    async with serving(server.handle) as url, Client([url]) as client:
        with pytest.raises(VersionMismatch) as refused:
            await client.ledger("cars").put("t", "k", {}, if_version=3)
    assert refused.value.problem is not None
    assert refused.value.problem.current_version == 4
    assert refused.value.problem.request_id == "r-1"
    assert [request.headers["If-Match"] for request in server.requests] == ['"3"']


async def test_a_write_that_never_left_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retry, "wait_s", lambda *_: 60.0)  # The deadline comes between two attempts.
    async with Client([f"http://127.0.0.1:{free_port()}"], timeout_s=SOON_S) as client:
        with pytest.raises(Unavailable) as failed:
            await client.ledger("cars").put("t", "k", {})
    assert not isinstance(failed.value, OutcomeUnknown)


async def test_a_write_that_may_have_left_is_an_unknown_outcome() -> None:
    server = Scripted(*["drop"] * 100)
    async with serving(server.handle) as url, Client([url], timeout_s=SOON_S) as client:
        with pytest.raises(OutcomeUnknown) as failed:
            await client.ledger("cars").put("t", "k", {})
        with pytest.raises(Unavailable) as read:
            await client.ledger("cars").get("t", "k")
    assert {failed.value.idempotency_key} <= server.keys
    assert failed.value.idempotency_key is not None
    assert not isinstance(read.value, OutcomeUnknown)


@pytest.mark.parametrize("status", [502, 504])
async def test_a_write_whose_answer_a_proxy_lost_is_an_unknown_outcome(status: int) -> None:
    async def gateway(request: web.Request) -> web.StreamResponse:
        return web.Response(status=status, text="<html>upstream</html>")

    async with serving(gateway) as url, Client([url], timeout_s=SOON_S) as client:
        with pytest.raises(OutcomeUnknown):
            await client.ledger("cars").put("t", "k", {})


async def test_an_unknown_outcome_stays_unknown_when_the_cluster_goes_away() -> None:
    steps = [problem("outcome-unknown", 503, retryable=True, tx="a" * 32)]
    steps += [problem("no-leader", 503, retryable=True) for _ in range(100)]
    server = Scripted(*steps)
    async with serving(server.handle) as url, Client([url], timeout_s=SOON_S) as client:
        with pytest.raises(OutcomeUnknown):
            await client.ledger("cars").put("t", "k", {})


async def test_a_silent_server_meets_the_deadline() -> None:
    held = asyncio.Event()

    async def silent(request: web.Request) -> web.StreamResponse:
        await held.wait()
        return web.Response()

    async with serving(silent) as url, Client([url], timeout_s=0.3) as client:
        with pytest.raises(OutcomeUnknown):
            await client.ledger("cars").put("t", "k", {})
        held.set()


async def test_at_the_deadline_the_last_answer_is_reported_and_not_the_silence_after_it() -> None:
    answered: set[str] = set()

    async def handle(request: web.Request) -> web.StreamResponse:
        if request.method not in answered:
            answered.add(request.method)
            return problem("disk-space-short", 503, retryable=True)
        await asyncio.Event().wait()
        return web.Response()

    async with serving(handle) as url, Client([url], timeout_s=SOON_S) as client:
        with pytest.raises(Unavailable, match="disk-space-short") as read:
            await client.ledger("cars").get("t", "k")
        with pytest.raises(OutcomeUnknown, match="disk-space-short; the write may have happened"):
            await client.ledger("cars").put("t", "k", {})
    assert not isinstance(read.value, OutcomeUnknown)


async def test_a_missing_cosigner_is_reported_at_the_deadline_of_the_call() -> None:
    log = Log()
    log.put("k", {})

    async def handle(request: web.Request) -> web.StreamResponse:
        if "/documents/" in request.path:
            return problem("not-cosigned", 503, retryable=True, detail="missing: w1")
        return await log.handle(request)

    def read(url: str) -> None:
        with BlockingClient([url], trust=TrustPolicy(log.key.verifier_key()), timeout_s=SOON_S) as client:
            client.ledger("cars").get("default", "k")

    async with serving(handle) as url:
        with pytest.raises(Unavailable, match="missing: w1") as failed:
            await asyncio.to_thread(read, url)
    assert not isinstance(failed.value, OutcomeUnknown)


async def test_a_client_that_remembers_keys_from_after_a_backup_is_told_how_to_forget_them() -> None:
    log, lost, memory = Log(), Log(seed=2), InProcessMemory()
    log.put("k", {})
    key = log.key.verifier_key()
    present = f"log {lost.key.verifier_key()}\nquorum none\n"
    memory.carry(f"log {key}\nquorum none\n", CarriedPolicy(present, [], 7, "00"))
    async with serving(log.handle) as url, Client([url], trust=TrustPolicy(key), memory=memory) as client:
        with pytest.raises(VerificationFailed, match="remembers later keys") as failed:
            await client.ledger("cars").get("default", "k")
        assert f"`stele checkpoint forget cars --verifier-key {key}`" in str(failed.value)
        assert memory.forget([], "cars", key)
        assert (await client.ledger("cars").get("default", "k")).data == {}


@pytest.mark.parametrize(
    ("first_day", "host", "says"),
    [
        (-9, "127.0.0.1", "renew it on the node"),
        (1, "127.0.0.1", "clock"),
        (0, "127.0.0.2", "use an address that it names"),
    ],
)
@pytest.mark.parametrize("others", ["none", "down"])
async def test_a_refused_certificate_is_reported_with_its_cure(
    tmp_path: Path, first_day: int, host: str, says: str, others: str
) -> None:
    authority = certificates.new_authority("stele", certificates.Validity.days(30))
    begin = datetime.now(UTC) + timedelta(days=first_day, minutes=-1)
    validity = certificates.Validity(begin, begin + timedelta(days=1))
    files = credential_files(tmp_path, "n0")
    certificates.write(files, certificates.new_member(authority, "stele", "n0", validity))
    certificates.write(credential_files(tmp_path, "ca"), authority)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.certificate, files.key)
    server = TestServer(web.Application(), host=host, scheme="https")
    await server.start_server(ssl=tls)
    trusted = ssl.create_default_context(cafile=files.authority)
    try:
        endpoints = [f"https://{host}:{server.port}"]
        if others == "down":
            endpoints.append(f"https://127.0.0.1:{free_port()}")
            says += ".*; no node could be reached: .*Connection refused"
        async with Client(endpoints, tls=trusted, timeout_s=2 * SOON_S) as client:
            with pytest.raises(Unavailable, match=says):
                await client.ledger("cars").info()
    finally:
        await server.close()


async def test_the_leader_is_asked_directly_once_it_is_known() -> None:
    """The follower forwards (its answers carry the leader's id); after that it is asked no more."""
    urls: dict[str, str] = {}
    asked: list[str] = []

    async def node(name: str, request: web.Request) -> web.StreamResponse:
        if request.path == "/v1/cluster":
            nodes = [{"id": known, "zone": "z", "http": url} for known, url in urls.items()]
            return web.json_response({"cluster": "c", "node": name, "members": nodes, "leader": "leader"})
        asked.append(name)
        return web.json_response(WRITTEN, headers={"X-Stele-Node": "leader"})

    async def follower(request: web.Request) -> web.StreamResponse:
        return await node("follower", request)

    async def leader(request: web.Request) -> web.StreamResponse:
        return await node("leader", request)

    async with serving(follower) as first, serving(leader) as second:
        urls |= {"follower": first, "leader": second}
        async with Client([first]) as client:
            for _ in range(4):
                await client.ledger("cars").put("t", "k", {})
    assert asked == ["follower", "leader", "leader", "leader"]


async def test_a_node_that_knows_no_leader_is_asked_after_the_others() -> None:
    """It may have been removed from the cluster: waiting for it would be in vain."""
    removed, member = Scripted(*[problem("no-leader", 503, retryable=True) for _ in range(99)]), Scripted()
    async with (
        serving(removed.handle) as first,
        serving(member.handle) as second,
        Client([first, second]) as client,
    ):
        for _ in range(3):
            await client.ledger("cars").put("t", "k", {})
    assert len(removed.requests) < 3 <= len(member.requests)


async def test_a_node_that_hangs_is_asked_after_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_module, "STATUS_TIMEOUT_S", SOON_S)
    monkeypatch.setattr(hang_detection, "SILENCE_S", 60.0)
    asked: list[str] = []
    over = asyncio.Event()

    async def hangs(request: web.Request) -> web.StreamResponse:
        asked.append("hangs")
        await over.wait()
        return web.Response()

    async def answers(request: web.Request) -> web.StreamResponse:
        asked.append("answers")
        return web.json_response({"cluster": "c", "node": "n1", "members": []})

    async with serving(hangs) as first, serving(answers) as second, Client([first, second]) as client:
        for _ in range(2):
            assert (await client.cluster()).node == "n1"
        over.set()
    assert asked == ["hangs", "answers", "answers"]


async def test_a_change_of_members_that_must_wait_for_another_one_is_sent_again() -> None:
    busy = problem("change-in-progress", 409, retryable=True, headers={"Retry-After": "0"})
    added = {"id": "n3", "zone": "d", "raft": "h:1", "http": "http://h:2", "voter": False}
    server = Scripted(busy, web.json_response(added), problem("quorum-at-risk", 409, retryable=False))
    async with serving(server.handle) as url, Client([url]) as client:
        assert not (await client.add_member("n3", zone="d", raft="h:1", http="h:2")).voter
        with pytest.raises(Conflict, match="quorum-at-risk"):
            await client.remove_member("n3")
        with pytest.raises(Invalid):
            await client.promote_member("../n3")
    sent = [(request.method, request.path) for request in server.requests]
    assert sent == [("POST", "/v1/cluster/members")] * 2 + [("DELETE", "/v1/cluster/members/n3")]


async def test_an_answer_that_makes_no_sense_is_an_error_of_its_own() -> None:
    server = Scripted(web.Response(text="<html>"), web.json_response({"version": "x"}))
    async with serving(server.handle) as url, Client([url]) as client:
        for _ in range(2):
            with pytest.raises(ServerFailed):
                await client.ledger("cars").get("t", "k")


async def test_names_that_could_mean_another_address_are_not_sent() -> None:
    server = Scripted()
    async with serving(server.handle) as url, Client([url]) as client:
        for key in ["..", ".", "a/b", "", "a\n", "x" * 513]:
            with pytest.raises(Invalid):
                await client.ledger("cars").delete("t", key)
        with pytest.raises(Invalid):
            client.ledger("../x")
        with pytest.raises(Invalid):
            await client.ledger("cars").put("../t", "k", {})
        with pytest.raises(Invalid, match="nan"):
            await client.ledger("cars").put("t", "k", {"a": [{"b": float("nan")}]})
        assert server.requests == []
        await client.ledger("cars").put("t", "Ä %2F?#ü", {"a": None})
    assert server.requests[0].path.endswith("/documents/Ä %2F?#ü")


@pytest.mark.parametrize(
    ("slug", "status", "kind"),
    [
        ("not-found", 404, NotFound),
        ("gone", 410, Gone),
        ("table-dropped", 410, Gone),
        ("version-mismatch", 412, VersionMismatch),
        ("condition-failed", 409, kinds.ConditionFailed),
        ("already-committed", 409, kinds.AlreadyCommitted),
        ("deletion-protected", 409, kinds.DeletionProtected),
        ("idempotency-key-reused", 422, kinds.IdempotencyKeyReused),
        ("idempotency-key-expired", 422, kinds.IdempotencyKeyExpired),
        ("ledger-limit", 409, Conflict),
        ("invalid-json", 400, Invalid),
        ("body-too-large", 413, Invalid),
        ("outcome-unknown", 503, OutcomeUnknown),
        ("no-leader", 503, Unavailable),
        ("something-new", 503, Unavailable),
        ("internal-error", 500, ServerFailed),
        ("route-unknown", 404, ServerFailed),
    ],
)
def test_problems_become_typed_errors(slug: str, status: int, kind: type[Exception]) -> None:
    sent = Problem(type=f"urn:stele:problem:{slug}", status=status, detail="so it is")
    error = error_of(parse_problem(status, msgspec.json.encode(sent), "r"))
    assert type(error) is kind
    assert error.problem == sent
    assert str(error).startswith("so it is")
    assert ("too old" in str(error)) == (slug == "route-unknown")


@pytest.mark.parametrize("body", [b"", b"<html>", b"[]", b'{"type":1}', b"\xff"])
def test_an_error_without_a_problem_is_told_by_its_status(body: bytes) -> None:
    error = error_of(parse_problem(503, body, "r-2"))
    assert isinstance(error, Unavailable)
    assert error.problem is not None
    assert error.problem.request_id == "r-2"
