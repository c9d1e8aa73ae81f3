"""Files of documents, through the client and a node with access control."""

import asyncio
import base64
import hashlib
import io
import itertools
import os
import random
from contextlib import asynccontextmanager

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.checkers.traces import files_with
from node.service import attachments as served
from node.service import uploads
from stele.client import (
    ApprovalRule,
    BlockingClient,
    Client,
    Conflict,
    ConstraintViolation,
    File,
    Forbidden,
    Gone,
    IdempotencyKeyReused,
    Invalid,
    NotFound,
    SigningKey,
    TrustPolicy,
    VerificationFailed,
    VersionMismatch,
    WriteOnceViolation,
)
from stele.format.attachment import CHUNK_SIZE_BYTES, FILE_SIZE_BYTES_MAX
from stele.rules.system import ATTACHMENTS_TABLE
from tests.node.guarded import DAY_US, Guarded, now_us
from tests.waiting import eventually, eventually_async

pytestmark = pytest.mark.system

_numbers = itertools.count()


def content_of(size_bytes):
    return random.Random(next(_numbers)).randbytes(size_bytes)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guarded(tmp_path_factory.mktemp("attachments"), {"access_control": True}) as made:
        yield made


@asynccontextmanager
async def opened(node, token, name):
    async with Client(node.url, token=token, trust=TrustPolicy.on_first_use()) as client:
        yield client.ledger(name)


@pytest.fixture
async def ledger(node):
    """A ledger with the document "p" in the table "people"."""
    name = f"files{next(_numbers)}"
    assert node.send(node.admin, "PUT", f"/v1/ledgers/{name}").status == 201
    async with opened(node, node.admin, name) as made:
        await made.create_table("people")
        await made.put("people", "p", {"n": 0})
        yield made


async def fetched(ledger, file, key="p", table="people", **options):
    out = io.BytesIO()
    await ledger.download(table, key, file, out, **options)
    return out.getvalue()


async def parts(ledger):
    return [each.key async for each in ledger.scan(ATTACHMENTS_TABLE)]


async def until_no_parts(ledger):
    async def none():
        return not await parts(ledger)

    await eventually_async(none, "all parts are erased")


async def until_complete(ledger, erasure):
    async def complete():
        return (await ledger.erasure(erasure.seq, verify=False)).complete

    await eventually_async(complete, "the erasure is complete")


def traces(node, content):
    """The node's files with a piece of the content, as it is or in base64."""
    piece = content[3_000:3_048]
    return [
        name for each in (piece, base64.b64encode(piece)) for name in files_with(node.config.data_dir, each)
    ]


class Interrupted(Exception):
    pass


def interrupt(done_bytes, total_bytes):
    if done_bytes:
        raise Interrupted


def interrupt_at_end(done_bytes, total_bytes):
    """Chunks are sent concurrently, so an earlier interruption could cancel any of them."""
    if done_bytes == total_bytes:
        raise Interrupted


class Http:
    """The routes below the document "p"."""

    def __init__(self, node, ledger, token=None):
        self._node, self._token = node, token or node.admin
        self._path = f"/v1/ledgers/{ledger.name}/tables/people/documents/p"

    def __call__(self, method, path, body=None):
        return self._node.send(self._token, method, self._path + path, body)

    def begin(self, content, **changed):
        body = {"name": "a", "size_bytes": len(content), "sha256": hashlib.sha256(content).hexdigest()}
        return self("POST", "/uploads", body | changed)


@pytest.mark.parametrize("size_bytes", [0, 1, CHUNK_SIZE_BYTES, 2 * CHUNK_SIZE_BYTES + 1])
async def test_a_file_comes_back_as_it_went_in(ledger, tmp_path, size_bytes):
    content, source, target = content_of(size_bytes), tmp_path / "Zoë's scan.pdf", tmp_path / "copy.gz"
    source.write_bytes(content)
    sent, received = [], []
    file = await ledger.attach(
        "people", "p", source, context={"why": "x-ray"}, progress=lambda *each: sent.append(each)
    )
    assert (file.name, file.media_type, file.version) == (source.name, "application/pdf", 1)
    assert (file.size_bytes, file.sha256) == (size_bytes, hashlib.sha256(content).hexdigest())
    assert await ledger.attachments("people", "p") == [file]
    await ledger.download("people", "p", source.name, target, progress=lambda *each: received.append(each))
    assert target.read_bytes() == content
    assert sent[-1] == received[-1] == (size_bytes, size_bytes)
    newest = await anext(ledger.history("people", "p"))
    assert (newest.seq, newest.data, newest.context) == (file.seq, {"n": 0}, {"why": "x-ray"})


async def test_sources_may_be_bytes_open_files_and_pipes_and_keys_of_any_length(node, ledger):
    reader, writer = os.pipe()
    os.write(writer, b"piped")
    os.close(writer)
    rest, key = io.BytesIO(b"skipped, read"), "é" * 256
    rest.seek(9)
    with open(reader, "rb") as pipe, BlockingClient(node.url, token=node.admin) as client:  # noqa: ASYNC230
        files = [File(b"bytes", "a"), File(rest, "b"), File(pipe, "c.tar.gz")]
        made = client.ledger(ledger.name).attach_many("people", key, files, data={"n": 1})
    assert [await fetched(ledger, each, key) for each in made.attachments] == [b"bytes", b"read", b"piped"]
    assert {each.media_type for each in made.attachments} == {"application/octet-stream"}
    assert await ledger.attachments("people", "p") == []


async def test_a_later_file_supersedes_one_of_its_name_and_both_outlast_a_delete_and_a_drop(ledger):
    first, second = [await ledger.attach("people", "p", each, name="a") for each in (b"1", b"2")]
    await ledger.delete("people", "p")
    table_id = (await ledger.drop_table("people")).id
    assert await ledger.attachments("people", "p") == [second]
    listed = await ledger.attachments("people", "p", superseded=True)
    assert [(each.id, each.superseded) for each in listed] == [(second.id, False), (first.id, True)]
    await ledger.create_table("people")
    assert [await fetched(ledger, each, table=table_id) for each in ("a", first.id)] == [b"2", b"1"]
    with pytest.raises(NotFound):
        await fetched(ledger, first)
    await until_complete(ledger, await ledger.erase(table_id, "p", "all", reason="r", verify=False))
    assert await parts(ledger) == []


@pytest.mark.parametrize(
    "given",
    [
        {"name": None},
        {"name": "../a"},
        {"name": "a\r\nSet-Cookie: b"},
        {"name": "é" * 128},
        {"media_type": "text/html\r\nX: y"},
        {"source": io.StringIO("text")},
        {"source": 7},
    ],
)
async def test_bad_arguments_are_refused(ledger, given):
    with pytest.raises(Invalid):
        await ledger.attach("people", "p", **{"source": b"x", "name": "a", **given})


async def test_a_file_over_the_limit_is_refused_before_anything_is_written(node, ledger, tmp_path):
    before, large = node.journals(), tmp_path / "large"
    with large.open("wb") as file:
        file.truncate(FILE_SIZE_BYTES_MAX + 1)
    with pytest.raises(Invalid):
        await ledger.attach("people", "p", large)
    http = Http(node, ledger)
    assert http.begin(b"", size_bytes=FILE_SIZE_BYTES_MAX + 1).slug == "attachment-too-large"
    assert http.begin(b"", name='a/"b').slug == http.begin(b"", media_type="a\nb").slug == "invalid-field"
    assert node.journals()[ledger.name] == before[ledger.name]
    assert len(http.begin(b"", size_bytes=FILE_SIZE_BYTES_MAX).json["missing"]) == 2048


async def test_the_commit_obeys_the_rules_of_the_table(ledger):
    await ledger.create_table("deeds", ["n INTEGER"], write_once=True)
    with pytest.raises(NotFound):
        await ledger.attach("deeds", "d", b"1", name="a")
    with pytest.raises(ConstraintViolation):
        await ledger.attach("deeds", "d", b"1", name="a", data={"n": "one"})
    files = [File(b"1", "a"), File(b"2", "b")]
    made = await ledger.attach_many("deeds", "d", files, data={"n": 1}, if_absent=True, idempotency_key="k")
    again = await ledger.attach_many("deeds", "d", files, data={"n": 1}, if_absent=True, idempotency_key="k")
    assert again == made
    assert await ledger.attachments("deeds", "d") == made.attachments
    with pytest.raises(WriteOnceViolation):
        await ledger.attach("deeds", "d", b"3", name="c")
    with pytest.raises(IdempotencyKeyReused):
        await ledger.attach("people", "p", b"1", name="a", idempotency_key="k")
    with pytest.raises(VersionMismatch):
        await ledger.attach("people", "p", b"1", name="a", if_version=5)
    approver = SigningKey("ann", Ed25519PrivateKey.generate()).verifier_key()
    await ledger.set_approval_rules("people", [ApprovalRule("put", 1, (approver,))])
    with pytest.raises(Conflict) as refused:
        await ledger.attach("people", "p", b"1", name="a")
    assert refused.value.slug == "approval-required"
    assert await ledger.attachments("people", "p") == []


async def test_attaching_loses_no_concurrent_update_and_no_file(ledger):
    updates = [ledger.update("people", "p", add={"n": 1}) for _ in range(6)]
    await asyncio.gather(*updates, *(ledger.attach("people", "p", b"x", name=name) for name in "aabcd"))
    assert (await ledger.get("people", "p")).data == {"n": 6}
    assert len(await ledger.attachments("people", "p", superseded=True, verify=False)) == 5


async def test_an_interrupted_upload_shows_nothing_and_resumes(node, ledger, monkeypatch):
    content, steps = content_of(5 * CHUNK_SIZE_BYTES), []
    with pytest.raises(Interrupted):
        await ledger.attach("people", "p", content, name="a", progress=interrupt)
    assert await ledger.attachments("people", "p") == []
    # As on a new leader, which has not hashed the first chunks.
    monkeypatch.setattr(node.node.services.uploads, "_digests", {})
    monkeypatch.setattr(uploads, "HASHED_PER_CHUNK_MAX", 0)
    monkeypatch.setattr(uploads, "HASHING_S_MAX", 0.005)
    await ledger.attach("people", "p", content, name="a", progress=lambda done, _: steps.append(done))
    assert steps[0] >= CHUNK_SIZE_BYTES
    assert await fetched(ledger, "a") == content
    assert len(await parts(ledger)) == 5 + 2


async def test_chunks_that_are_not_the_announced_file_are_never_committed(node, ledger):
    http = Http(node, ledger)
    upload = http.begin(b"right").json["id"]
    commit = {"uploads": [upload]}
    assert http("POST", "/attachments", commit).slug == "upload-incomplete"
    assert http("PUT", f"/uploads/{upload}/0", b"short or long").slug == "upload-mismatch"
    assert http("PUT", f"/uploads/{upload}/1", b"right").slug == "invalid-name"
    assert [http("PUT", f"/uploads/{upload}/0", each).status for each in (b"wrong", b"wrong", b"right")] == [
        204,
        204,
        422,
    ]
    assert http("POST", "/attachments", commit).slug == "upload-mismatch"
    assert http("POST", "/attachments", commit).slug == "upload-unknown"
    await until_no_parts(ledger)
    assert (await ledger.get("people", "p")).version == 0


async def test_aborted_and_abandoned_uploads_are_erased_and_committed_ones_stay(node, ledger):
    http, sweeping = Http(node, ledger), node.node.services.sweeping
    kept = await ledger.attach("people", "p", b"kept", name="kept")
    before = await parts(ledger)
    aborted, abandoned = [http.begin(b"x", name=name).json["id"] for name in "ab"]
    for each in (aborted, abandoned):
        assert http("PUT", f"/uploads/{each}/0", b"x").status == 204
    chunk = next(each for each in await parts(ledger) if each.endswith(f"{abandoned}.0000"))
    with pytest.raises(Conflict):
        await ledger.erase(ATTACHMENTS_TABLE, chunk, "all", reason="r", verify=False)
    assert http("DELETE", f"/uploads/{aborted}").status == 204
    assert http("DELETE", f"/uploads/{kept.id}").slug == "upload-committed"
    node.run(sweeping.end_abandoned(now_us() + DAY_US // 2))
    assert http.begin(b"x", name="b").json["id"] == abandoned
    node.run(sweeping.end_abandoned(now_us() + DAY_US))
    assert http("POST", "/attachments", {"uploads": [abandoned]}).slug == "upload-unknown"

    async def cleaned():
        return await parts(ledger) == before

    await eventually_async(cleaned)
    assert await fetched(ledger, "kept") == b"kept"


async def test_holds_and_retention_of_the_owner_keep_every_part(ledger):
    await ledger.attach("people", "p", b"evidence", name="a")

    async def check_kept():
        for table, key in [("people", "p"), *((ATTACHMENTS_TABLE, each) for each in await parts(ledger))]:
            with pytest.raises(Conflict):
                await ledger.erase(table, key, "all", reason="r", verify=False)
        assert await fetched(ledger, "a") == b"evidence"

    hold = await ledger.place_hold("people", reason="lawsuit", key="p")
    await check_kept()
    await ledger.release_hold("people", hold.id)
    await ledger.set_retention("people", keep_days=1)
    await check_kept()


async def test_an_erasure_is_complete_only_when_its_files_have_left_the_node(node, ledger):
    old, new, unfinished, other = (content_of(2 * CHUNK_SIZE_BYTES + 9) for _ in range(4))
    first = await ledger.attach("people", "p", old, name="diagnosis-of-erika.pdf")
    second = await ledger.attach("people", "p", new, name="b")
    await ledger.attach("people", "p2", other, name="b", data={})
    with pytest.raises(Interrupted):
        await ledger.attach("people", "p", unfinished, name="c", progress=interrupt_at_end)
    assert all(traces(node, each) for each in (old, new, unfinished))

    erasure = await ledger.erase("people", "p", [first.version], reason="r", verify=False)
    with pytest.raises(Gone):
        await fetched(ledger, first.id)
    assert await ledger.attachments("people", "p") == [second]
    await until_complete(ledger, erasure)
    assert traces(node, old) == []
    for each in (first.name, first.sha256):
        assert files_with(node.config.data_dir, each.encode()) == []
    assert traces(node, unfinished)
    assert await fetched(ledger, "b") == new

    erasure = await ledger.erase("people", "p", "all", reason="r", verify=False)
    with pytest.raises(Gone):
        await ledger.attachments("people", "p")
    await until_complete(ledger, erasure)
    assert traces(node, new) == traces(node, unfinished) == []
    assert await fetched(ledger, "b", "p2") == other


async def test_an_erasure_waits_for_files_that_are_not_swept_yet(node, ledger, monkeypatch):
    await ledger.attach("people", "p", b"x", name="a")
    store = node.node.services.store
    with monkeypatch.context() as patch:
        patch.setattr(store, "ledgers_with_files", list)
        erasure = await ledger.erase("people", "p", "all", reason="r", verify=False)
        await eventually_async(lambda: store.erasure(ledger.name, erasure.seq).completed_at)
        assert not (await ledger.erasure(erasure.seq)).complete
        assert Http(node, ledger)("GET", "/attachments").status == 410
    await until_complete(ledger, erasure)


async def test_the_quota_counts_chunks(node, ledger):
    node.send(node.admin, "PUT", f"/v1/ledgers/{ledger.name}", {"quota_size_bytes": CHUNK_SIZE_BYTES})
    with pytest.raises(Conflict) as refused:
        await ledger.attach("people", "p", content_of(CHUNK_SIZE_BYTES), name="a")
    assert refused.value.slug == "quota-exceeded"


async def test_a_grant_on_the_table_suffices_and_uploads_belong_to_their_principal(node, ledger):
    await ledger.create_table("other")
    scope = {"ledger": ledger.name, "table": "people"}
    writer, reader = node.token("w", "writer", **scope), node.token("r", "reader", **scope)
    stranger = node.token("s", "reader", "writer", ledger=ledger.name, table="other")
    async with opened(node, writer, ledger.name) as writing, opened(node, reader, ledger.name) as reading:
        file = await writing.attach("people", "p", b"x", name="a")
        assert await fetched(reading, "a") == b"x"
        receipt = msgspec.json.decode(await reading.attachment_receipt("people", "p", "a"))
        assert ["data" in each for each in receipt["block"]["revisions"]] == [False, True]
        with pytest.raises(Forbidden):
            await reading.attach("people", "p", b"x", name="a")
    for token, path in itertools.product((writer, stranger), ("", "/proof", "/content")):
        assert Http(node, ledger, token)("GET", f"/attachments/{file.id}{path}").status == 403
    async with opened(node, stranger, ledger.name) as elsewhere:
        with pytest.raises(NotFound):
            await fetched(elsewhere, file, table="other")
    upload, admin = Http(node, ledger, writer).begin(b"x").json["id"], Http(node, ledger)
    assert admin.begin(b"x").json["id"] != upload
    assert admin("PUT", f"/uploads/{upload}/0", b"x").slug == "upload-unknown"
    assert admin("DELETE", f"/uploads/{upload}").slug == "upload-unknown"
    assert admin("POST", "/attachments", {"uploads": [upload]}).slug == "upload-unknown"


async def test_a_browser_saves_a_file_and_never_runs_it(node, ledger):
    file = await ledger.attach("people", "p", b"<script>", name='ä"; x.html')
    answer = Http(node, ledger)("GET", f"/attachments/{file.id}/content?offset_bytes=1")
    assert (answer.body, answer.headers["Content-Type"]) == (b"script>", "text/html")
    disposition = "attachment; filename=\"___ x.html\"; filename*=UTF-8''%C3%A4%22%3B%20x.html"
    assert answer.headers["Content-Disposition"] == disposition
    assert answer.headers["X-Content-Type-Options"] == "nosniff"


async def test_a_download_continues_where_it_broke_off(ledger, monkeypatch):
    content, asked, chunk = content_of(3 * CHUNK_SIZE_BYTES), [], served.Owner.chunk
    await ledger.attach("people", "p", content, name="a")

    def failing(self, file_id, number):
        asked.append(number)
        if asked == [0, 1, 2]:
            raise ConnectionResetError
        return chunk(self, file_id, number)

    monkeypatch.setattr(served.Owner, "chunk", failing)
    assert await fetched(ledger, "a") == content
    assert asked.count(2) == 2


async def test_forged_content_never_reaches_the_destination(ledger, tmp_path, monkeypatch):
    file = await ledger.attach("people", "p", b"pay 100", name="a")
    of_another = await ledger.attach("people", "q", b"pay 999", name="a", data={})
    target, out = tmp_path / "a", io.BytesIO()
    target.write_bytes(b"before")
    monkeypatch.setattr(served.Owner, "chunk", lambda *_: b"pay 999")
    for destination, verify in itertools.product((target, out), (True, False)):
        with pytest.raises(VerificationFailed):
            await ledger.download("people", "p", "a", destination, verify=verify)
    # A description that fits the forged content is refuted by the proof.
    with pytest.raises(VerificationFailed):
        await ledger.download("people", "p", msgspec.structs.replace(file, sha256=of_another.sha256), target)
    # So is a genuine file of another document.
    of = served.Owner.of
    monkeypatch.setattr(served.Owner, "of", lambda store, view, table, key: of(store, view, table, "q"))
    assert await fetched(ledger, "a", verify=False) == b"pay 999"
    with pytest.raises(VerificationFailed):
        await ledger.download("people", "p", "a", target)
    with pytest.raises(VerificationFailed):
        await ledger.attachments("people", "p")
    assert (os.listdir(tmp_path), target.read_bytes(), out.getvalue()) == (["a"], b"before", b"")


async def test_files_expire_with_their_document(node, ledger, monkeypatch):
    await ledger.attach("people", "p", b"x", name="a")
    await ledger.set_retention("people", keep_days=0, erase_after_days=1)
    monkeypatch.setattr("node.upkeep.retention_expiry.DAY_US", -DAY_US)
    (table,) = node.node.services.store.tables_that_expire()
    node.run(node.node.services.expiring._expire(table))
    await until_no_parts(ledger)


def test_uploads_are_cleaned_up_where_erasure_is_not_allowed(tmp_path):
    with Guarded(tmp_path, {"allow_erasure": False}) as node, BlockingClient(node.url) as client:
        ledger = client.ledger(node.ledger("files", "people"))
        http = Http(node, ledger)
        upload = http.begin(b"x").json["id"]
        assert http("PUT", f"/uploads/{upload}/0", b"x").status == 204
        assert http("DELETE", f"/uploads/{upload}").status == 204
        eventually(lambda: not list(ledger.scan(ATTACHMENTS_TABLE)), "all parts are erased")
        ledger.attach("people", "p", b"x", name="a", data={})
        for each in ledger.scan(ATTACHMENTS_TABLE):
            with pytest.raises(Conflict):
                ledger.erase(ATTACHMENTS_TABLE, each.key, "all", reason="r")


@pytest.mark.parametrize("erased", [(2,), (1,), (1, 2), (2, 1), (2, 1, 0)])
async def test_no_older_file_takes_the_place_of_an_erased_one(node, ledger, monkeypatch, erased):
    other = await ledger.attach("people", "p", b"other", name="b")
    files = [await ledger.attach("people", "p", bytes([n]), name="a") for n in range(3)]
    await ledger.put("people", "p", {})
    left = {0, 1, 2}

    async def check():
        assert await ledger.attachments("people", "p") == [files[2]] * (2 in left) + [other]
        assert await fetched(ledger, "b") == b"other"
        for n in left:
            assert await fetched(ledger, files[n].id) == bytes([n])
            assert Http(node, ledger)("GET", f"/attachments/{files[n].id}").json.get("superseded", False) == (
                n < 2
            )
        for name, verify in itertools.product(["guess"] + ["a"] * (2 not in left), (True, False)):
            with pytest.raises(Gone) as gone:
                await fetched(ledger, name, verify=verify)
            assert (gone.value.slug, gone.value.problem.erasure) == ("erased", erasure.seq)

    for n in erased:
        left.remove(n)
        with monkeypatch.context() as unswept:
            unswept.setattr(node.node.services.store, "ledgers_with_files", list)
            erasure = await ledger.erase("people", "p", [files[n].version], reason="r", verify=False)
            await check()
        await until_complete(ledger, erasure)
        await check()
    await ledger.attach("people", "p", b"new", name="a")
    assert await fetched(ledger, "a") == b"new"


@pytest.mark.parametrize("end", ["delete", "erase", "erased delete"])
async def test_a_key_that_is_created_again_inherits_no_file(ledger, monkeypatch, end):
    monkeypatch.setattr(served, "_REVISIONS_AT_ONCE", 2)
    former = await ledger.attach("people", "p", b"former", name="a")
    await (ledger.delete("people", "p") if "delete" in end else ledger.put("people", "p", {}))
    if "erase" in end:
        await ledger.erase("people", "p", [former.version + 1], reason="r", verify=False)
    own = await ledger.attach("people", "p", b"own", name="b", data={})
    for _ in range(3):
        assert await ledger.attachments("people", "p") == [own]
        await ledger.put("people", "p", {})
    with pytest.raises(NotFound):
        await fetched(ledger, "a")
    listed = await ledger.attachments("people", "p", superseded=True)
    assert [(each.id, each.superseded) for each in listed] == [(former.id, True), (own.id, False)]
    assert await fetched(ledger, former.id) == b"former"


async def test_a_file_for_a_missing_document_is_refused_before_its_upload(ledger):
    first = await ledger.attach("people", "p", b"x", name="a", idempotency_key="once")
    await ledger.delete("people", "p")
    before = await parts(ledger)
    for key, error in (("misspelt", NotFound), ("p", Gone)):
        with pytest.raises(error):
            await ledger.attach("people", key, b"y", name="a")
    assert await parts(ledger) == before
    assert await ledger.attach("people", "p", b"x", name="a", idempotency_key="once") == first
