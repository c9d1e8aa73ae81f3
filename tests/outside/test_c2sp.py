"""The C2SP formats, judged by transparency-dev's formats and merkle, and by Sigsum's Go code."""

import base64
import hashlib
import json
import re
import socket
import subprocess
import time
import urllib.request
from contextlib import contextmanager

import aiohttp
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from node.trust.keys.key_rotation import add_log_key, remove_former, rotate_log, rotate_replica
from node.trust.keys.signing_keys import load_log_keys
from stele.client.trust.witnesses import ask_witness
from stele.format.cosignature import Cosigner
from stele.format.merkle import leaf_hash
from stele.format.note import SigningKey, checkpoint_text, sign_note
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.errors import InvalidSignature
from stele.verify.note import COSIGNATURE_V1, ED25519, ML_DSA_44, VerifierKey, split_note
from stele.verify.policy import TrustPolicy, Witness
from stele.verify.tlog_proof import TlogProof
from stele.verify.witness import AddCheckpoint
from tests.commands import stele
from tests.node.guarded import Guarded
from tests.outside.altered import altered, flip
from tests.outside.programs import program
from tests.ports import free_port
from tests.waiting import HANG_S, eventually
from tests.witness_process import stele_witness

pytestmark = pytest.mark.extended

WITNESS_SEED, LOG_SEED = b"w" * 32, b"l" * 32
NAME = "witness.example/sigsum"
BLOCKS = 600


class Refused(Exception):
    """The Go program exited with an error."""


def go(*arguments, given="", token=""):
    command = [program("c2sp") / "c2sp", *map(str, arguments)]
    done = subprocess.run(
        command, input=given, env={"TOKEN": token}, capture_output=True, encoding="utf-8", check=False
    )
    if done.returncode:
        raise Refused(done.stderr)
    return json.loads(done.stdout)


def public_key(seed):
    return Ed25519PrivateKey.from_private_bytes(seed).public_key().public_bytes_raw()


def witness_key(name=NAME):
    return VerifierKey(name, COSIGNATURE_V1, public_key(WITNESS_SEED))


@contextmanager
def listening(port, *command):
    def accepts():
        assert process.poll() is None
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(list(map(str, command))) as process:
        try:
            eventually(accepts, "the witness listens")
            yield f"http://127.0.0.1:{port}"
        finally:
            process.terminate()
            process.wait(HANG_S)


def sigsum_witness(port, *log_keys):
    """A witness of Sigsum's library, with no memory of earlier ones."""
    arguments = f"127.0.0.1:{port}", NAME, WITNESS_SEED.hex(), *log_keys
    return listening(port, program("c2sp") / "c2sp", "witness", *arguments)


class Site(Guarded):
    """A node that asks a witness on `witness_port`, and has the ledger `deeds`."""

    @classmethod
    def at(cls, folder):
        program("c2sp")
        port, file = free_port(), folder / "witnesses.policy"
        file.write_text(f"witness w1 {witness_key()} http://127.0.0.1:{port}\nquorum w1\n")
        site = cls(folder, {"access_control": True, "witnesses_file": file})
        site.witness_port = port
        return site

    def start(self):
        super().start()
        for path in ("deeds", "deeds/tables/cars"):
            assert self.send(self.admin, "PUT", f"/v1/ledgers/{path}").status in (200, 201)
        return self

    def get(self, path):
        answer = self.send(self.admin, "GET", path)
        assert answer.status == 200, answer.body
        return answer

    def log_key(self):
        return self.get("/v1/ledgers/deeds").json["verifier_key"]

    def grow(self, blocks=1, cosigners=""):
        """Write blocks and a seal, and return the checkpoint."""
        lines = b"".join(b'{"key":"k","data":{"n":%d}}\n\n' % n for n in range(blocks))
        headers = {"Idempotency-Key": f"after-{self.journals()['deeds']}"}
        written = self.send(self.admin, "POST", "/v1/ledgers/deeds/bulk?table=cars", lines, **headers)
        assert written.status == 200
        proved = self.get(f"/v1/ledgers/deeds/tables/cars/documents/k?proof=true&cosigners={cosigners}")
        return proved.json["proof"]["checkpoint"]

    def stele(self, *arguments):
        return stele(
            *arguments,
            STELE_ENDPOINTS=self.url,
            STELE_TOKEN=self.admin,
            STELE_STATE_DIR=self.directory / "state",
        )

    def policy(self, key, url):
        """A policy file that requires the replica and the witness w1, as the manual builds it."""
        file = self.directory / "witnessed.policy"
        made = self.stele("policy", "make", "deeds", "-o", file)
        assert made.code == 0, made.err
        kept = [line for line in file.read_text().splitlines() if not line.startswith("quorum")]
        file.write_text(
            "\n".join([*kept, f"witness w1 {key} {url}", "group both all replicas w1", "quorum both\n"])
        )
        return file

    def cosign(self, key, url):
        """Run `stele checkpoint cosign`, which writes the file `note`."""
        options = "--policy", self.policy(key, url), "-o", self.directory / "note"
        return self.stele("checkpoint", "cosign", "deeds", *options)


@pytest.fixture
def site(tmp_path):
    with Site.at(tmp_path) as started:
        yield started


@pytest.fixture(scope="module")
def full(tmp_path_factory):
    """A site that no test writes to. Its replica also cosigns with ML-DSA-44."""
    with Site.at(tmp_path_factory.mktemp("full")) as site:
        site.replica_keys = rotate_replica(site.config, ml_dsa=True)
        ids = ",".join(VerifierKey.parse(each).key_id.hex() for each in site.replica_keys)
        site.auditor = site.token("auditor", "auditor", ledger="deeds")
        site.began_s = int(time.time())
        site.sizes = [8, 128, 255, 257, 512, BLOCKS]
        site.notes = [site.grow(size - site.journals()["deeds"] - 1, f"2({ids})") for size in site.sizes]
        yield site


def audit(site, url, earlier=()):
    return go(
        "audit", f"{url}/v1/ledgers/deeds", site.log_key(), given=json.dumps(earlier), token=site.auditor
    )


def test_merkle_verifies_every_block_and_earlier_checkpoints_from_the_tiles(full):
    found = audit(full, full.url, full.notes)
    journal = full.node.services.store.journal("deeds")
    assert found["entries"] == [journal.header(seq).decode() for seq in range(BLOCKS)]
    assert base64.b64decode(found["checkpoint"]["root"]) == journal.root(BLOCKS)
    assert found["extends"] == full.sizes
    proofs = [TlogProof.parse(each) for each in found["proofs"]]
    assert [each.index for each in proofs] == [0, 255, 256, 511, 512, BLOCKS - 1]
    assert list(map(str, proofs)) == found["proofs"]
    for each in proofs:
        assert (
            each.verify(leaf_hash(journal.header(each.index)), VerifierKey.parse(full.log_key())).size
            == BLOCKS
        )


def first_hash(body):
    at = body.index(b'"path":["') + 9
    return body[:at] + (b"1" if body[at:].startswith(b"0") else b"0") + body[at + 1 :]


@pytest.mark.parametrize(
    ("path", "change", "error"),
    [
        ("/checkpoint", lambda body: body.replace(b"\n600\n", b"\n599\n"), "invalid signature"),
        ("/tile/0/000", flip(0), "differ at level 0, index 0"),
        ("/tile/0/002.p/88", flip(88 * 32 - 1), "differ at level 0, index 599"),
        ("/tile/1/000.p/2", flip(40), "differ at level 8, index 1"),
        ("/tile/entries/001", flip(12), "differ at level 0, index 256"),
        ("/tile/entries/002.p/88", lambda body: body[:-1], "bundle 2 is cut off"),
        ("/inclusion?seq=255&size=600", first_hash, "seq=255.* is not the proof"),
        ("/consistency?from=257&to=600", first_hash, "from=257.* is not the proof"),
    ],
    ids=lambda value: value if str(value).startswith("/") else "",
)
def test_an_altered_response_is_refused(full, path, change, error):
    with altered(full, path, change) as url, pytest.raises(Refused, match=error):
        audit(full, url, full.notes)


def signed_by_the_log(site, size, root):
    """A checkpoint of another history, as an operator with the log's key can make one."""
    origin = VerifierKey.parse(site.log_key()).name
    (key,) = load_log_keys(site.config.log_key_path)
    return sign_note(checkpoint_text(origin, size, root), SigningKey(origin, key))


def test_a_signed_checkpoint_of_another_history_is_refused(full):
    with pytest.raises(Refused, match="does not extend the checkpoint of size 300"):
        audit(full, full.url, [signed_by_the_log(full, 300, bytes(32))])
    fork = signed_by_the_log(full, BLOCKS, bytes(32)).encode()
    with (
        altered(full, "/checkpoint", lambda _: fork) as url,
        pytest.raises(Refused, match="checkpoint's root"),
    ):
        audit(full, url)


def with_altered_signature(note, key, at):
    """Flip a bit in a key's signature line. Its bytes 4 to 11 are a cosignature's time."""
    signatures = [line.split()[2] for line in split_note(note)[1]]
    (encoded,) = [each for each in signatures if base64.b64decode(each)[:4] == VerifierKey.parse(key).key_id]
    return note.replace(encoded, base64.b64encode(flip(at)(base64.b64decode(encoded))).decode())


def test_formats_verifies_the_cosignatures_of_a_replica(full):
    note, keys = full.notes[-1], [full.log_key(), *full.replica_keys]
    assert [VerifierKey.parse(each).algorithm for each in keys] == [ED25519, COSIGNATURE_V1, ML_DSA_44]
    found = go("open", *keys, given=note)
    assert (found["origin"], found["size"]) == ("stele/deeds", BLOCKS)
    assert found["cosigned"].keys() == set(full.replica_keys)
    assert all(full.began_s <= each <= time.time() for each in found["cosigned"].values())
    for key in keys:
        for at in (11, 40):
            with pytest.raises(Refused, match="invalid signature"):
                go("open", *keys, given=with_altered_signature(note, key, at))


@pytest.mark.parametrize(("kind", "algorithm"), [("ed25519", COSIGNATURE_V1), ("ml-dsa", ML_DSA_44)])
def test_stele_verifies_the_cosignatures_of_formats(full, kind, algorithm):
    made = go("cosign", full.log_key(), "witness.example/formats", kind, given=full.notes[-1])
    assert VerifierKey.parse(made["key"]).algorithm == algorithm
    policy = TrustPolicy.parse(f"log {full.log_key()}\nwitness w1 {made['key']}\nquorum w1\n")
    assert parse_checkpoint(made["note"], policy).size == BLOCKS
    for at in (11, 40):
        with pytest.raises(InvalidSignature):
            parse_checkpoint(with_altered_signature(made["note"], made["key"], at), policy)


def test_formats_verifies_the_cosignature_of_steles_witness(full, tmp_path):
    logs = tmp_path / "logs.policy"
    logs.write_text(f"log {full.log_key()}\nquorum none\n")
    with stele_witness(logs, tmp_path / "witness") as (key, url):
        done = full.cosign(key, url)
    assert done.code == 0, done.err
    note, policy = (full.directory / "note").read_text(encoding="utf-8"), full.policy(key, url)
    assert go("open", full.log_key(), key, given=note)["cosigned"].keys() == {key}
    # The parser of formats needs a URL for each witness, which C2SP tlog-policy makes optional.
    with pytest.raises(Refused, match="invalid witness definition"):
        go("satisfies", policy, given=note)
    policy.write_text(re.sub(r"(?m)^witness n0 .*", rf"\g<0> {full.url}", policy.read_text()))
    assert go("satisfies", policy, given=note) is True
    assert go("satisfies", policy, given=full.notes[-1]) is False


def test_steles_witness_cosigns_a_sigsum_log(tmp_path):
    origin = f"sigsum.org/v1/tree/{hashlib.sha256(public_key(LOG_SEED)).hexdigest()}"
    logs = tmp_path / "logs.policy"
    logs.write_text(f"log {VerifierKey(origin, ED25519, public_key(LOG_SEED))}\nquorum none\n")
    steps = [
        (0, "", "cosigned"),
        (0, "abc", "cosigned"),
        (0, "abcde", "conflict at 3"),
        (3, "abcde", "cosigned"),
        (5, "abcde", "cosigned"),
        (5, "abcdX", "conflict at 5"),
        (5, "abXdefgh", "status 422"),
        (5, "abcdefgh", "cosigned"),
    ]
    given = json.dumps([{"old": old, "leaves": leaves} for old, leaves, _ in steps])
    program("c2sp")
    with stele_witness(logs, tmp_path / "witness") as (key, url):
        assert go("submit", url, key, LOG_SEED.hex(), given=given) == [outcome for *_, outcome in steps]
        # Not 404: the witness tries the known key for another origin that differs only after the last slash.
        assert set(go("submit", url, key, WITNESS_SEED.hex(), given=given)) == {"status 403"}


def test_sigsums_own_command_witnesses_no_other_log(full, tmp_path):
    port, name = free_port(), f"sigsum.org/v1/witness/{hashlib.sha256(public_key(WITNESS_SEED)).hexdigest()}"
    (tmp_path / "key").write_text(WITNESS_SEED.hex())
    log = Ed25519PublicKey.from_public_bytes(VerifierKey.parse(full.log_key()).public_key)
    (tmp_path / "log").write_bytes(log.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH))
    options = "-k", tmp_path / "key", "--log-key", tmp_path / "log", "--state-file", tmp_path / "state"
    with listening(port, program("c2sp") / "sigsum-witness", *options, f"127.0.0.1:{port}") as url:
        done = full.cosign(witness_key(name), url)
    assert (done.code, "refuses (404)" in done.err) == (5, True), done.err


def test_a_client_requires_the_cosignature_of_sigsums_library(site):
    def read(n):
        assert site.stele("document", "put", "deeds", "cars", "vw", json.dumps({"n": n})).code == 0
        done = site.stele("document", "get", "deeds", "cars", "vw", "--policy", policy, "-o", "json")
        assert done.code == 0, done.err
        assert done.json["data"] == {"n": n}

    policy = site.policy(witness_key(), f"http://127.0.0.1:{site.witness_port}")
    # The second witness has forgotten the first one's size, so it corrects the node.
    for numbers in (range(3), range(3, 6)):
        with sigsum_witness(site.witness_port, site.log_key()):
            for n in numbers:
                read(n)
            note = site.grow(300, witness_key().key_id.hex())
        assert go("open", site.log_key(), witness_key(), given=note)["cosigned"].keys() == {
            str(witness_key())
        }


def test_sigsums_library_refuses_another_history(full):
    port = free_port()
    with sigsum_witness(port, full.log_key()) as url:
        fork = bytes(AddCheckpoint(0, (), signed_by_the_log(full, 300, bytes(32))))
        urllib.request.urlopen(f"{url}/add-checkpoint", fork).close()  # noqa: S310
        done = full.cosign(witness_key(), url)
    assert (done.code, "refuses (422)" in done.err) == (5, True), done.err


async def test_sigsums_library_cosigns_after_many_others(full):
    """Its parser refuses a note with more than 16 signatures."""
    note, key = full.notes[-1], VerifierKey.parse(full.log_key())
    checkpoint = parse_checkpoint(note, key)
    for number in range(16):
        other = Cosigner(
            f"witness.example/{number}", Ed25519PrivateKey.from_private_bytes(bytes([number] * 32))
        )
        note += other.cosign(checkpoint.origin, checkpoint.size, checkpoint.root, 1)
    with sigsum_witness(free_port(), key) as url:
        async with aiohttp.ClientSession() as session:
            note += await ask_witness(session, Witness(witness_key(), url), note, checkpoint, None)
    assert parse_checkpoint(note, TrustPolicy.k_of_n(key, [witness_key()], 1)).size == BLOCKS


def test_sigsums_parser_refuses_checkpoints_until_the_former_log_key_is_removed(tmp_path):
    with Site.at(tmp_path) as site:
        former = site.log_key()
        add_log_key(site.config)
        rotate_log(site.config)
        present = eventually(lambda: (key := site.log_key()) != former and key, "the new key signs")
        note = site.grow()
        assert go("open", former, given=note) == go("open", present, given=note)
        with sigsum_witness(free_port(), present) as url:
            done = site.cosign(witness_key(), url)
        assert (done.code, "duplicate log signature" in done.err) == (5, True), done.err
        remove_former(site.config)
    with Site.at(tmp_path) as site, sigsum_witness(site.witness_port, present):
        note = site.grow(1, witness_key().key_id.hex())
    assert go("open", present, witness_key(), given=note)["cosigned"].keys() == {str(witness_key())}
