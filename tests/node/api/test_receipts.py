"""One request returns a document's receipt, which the verifiers accept as it is."""

import json
import subprocess
from itertools import product
from urllib.parse import quote
from urllib.request import urlopen

import msgspec
import pytest

from node.api.v1.schemas import DocumentReceipt
from stele.cli.offline.main import main as stele_verify
from stele.client import BlockingClient
from stele.verify.receipt import verify_receipt
from tests.releases import PREVIOUS, environment_of, python_command, tree_of

BASE = "/v1/ledgers/deeds"
CARS = f"{BASE}/tables/cars/documents"
EXACT = b'{"amount":1234567.89,"huge":1e+21,"largest":9007199254740991,"tiny":1e-7}'

CLAIMS = [
    ("cars", "changed", {}, "current", {"n": 1}),
    ("cars", "changed", {"version": 0}, "revision", {"n": 0}),
    ("cars", "changed", {"as_of_seq": 2}, "as-of", {"n": 0}),
    ("cars", "changed", {"as_of": "2001-01-01T01:00:00+01:00"}, "as-of", None),
    ("cars", "exact", {}, "current", json.loads(EXACT)),
    ("cars", "deleted", {}, "absence", None),
    ("cars", "deleted", {"version": 0}, "revision", {"n": 0}),
    ("cars", "erased", {}, "current", None),
    ("cars", "erased", {"version": 0}, "revision", None),
    ("cars", "never", {}, "absence", None),
    ("dropped", "x", {}, "absence", None),
    ("unknown", "x", {}, "absence", None),
]


@pytest.fixture(scope="module")
def policy(node):
    """The policy of a ledger with documents of every fate."""
    node.ledger("deeds")
    for method, path, body in (
        ("PUT", f"{CARS}/changed", {"n": 0}),
        ("PUT", f"{CARS}/changed", {"n": 1}),
        ("PUT", f"{CARS}/exact", EXACT),
        ("PUT", f"{CARS}/deleted", {"n": 0}),
        ("DELETE", f"{CARS}/deleted", None),
        ("PUT", f"{CARS}/erased", {"n": 0}),
        (
            "POST",
            f"{BASE}/erasures",
            {"table": "cars", "key": "erased", "versions": "all", "reason": "asked"},
        ),
        ("PUT", f"{BASE}/tables/dropped", None),
        ("PUT", f"{BASE}/tables/dropped/documents/x", {"n": 0}),
        ("DELETE", f"{BASE}/tables/dropped", None),
    ):
        assert node.ask(method, path, body).status < 300, path
    with BlockingClient(node.url) as client:
        return client.ledger("deeds").make_policy()


def receipt_of(node, table, key, options):
    query = "&".join(f"{name}={value}" for name, value in options.items())
    response = node.ask("GET", f"{BASE}/tables/{table}/documents/{quote(key, safe='')}/receipt?{query}")
    assert response.status == 200, response.body
    return response.body


def saved(folder, body, policy):
    """Write the files of a verifier, and return its arguments."""
    (folder / "receipt.json").write_bytes(body)
    (folder / "trust.policy").write_text(str(policy))
    return [str(folder / "receipt.json"), "--policy", str(folder / "trust.policy")]


@pytest.mark.parametrize(("table", "key", "options", "kind", "data"), CLAIMS)
def test_the_response_is_the_receipt_of_the_client(node, policy, tmp_path, table, key, options, kind, data):
    body = receipt_of(node, table, key, options)
    assert stele_verify(saved(tmp_path, body, policy)) == 0
    assert msgspec.json.decode(body, type=DocumentReceipt).kind == kind
    revision = verify_receipt(body, policy).proven.revision
    assert (revision and revision.data) == data
    with BlockingClient(node.url, trust=policy) as client:
        assert json.loads(body) == json.loads(client.ledger("deeds").receipt(table, key, **options))


@pytest.mark.extended
@pytest.mark.parametrize(("table", "key", "options"), [each[:3] for each in CLAIMS])
def test_the_verifier_of_the_last_release_accepts_it(node, policy, tmp_path, table, key, options):
    tree, arguments = tree_of(PREVIOUS), saved(tmp_path, receipt_of(node, table, key, options), policy)
    command = python_command(tree, "-m", "stele.verify", *arguments)
    subprocess.run(command, env=environment_of(tree), check=True)


def test_numbers_keep_their_stored_text(node, policy):
    assert b'"data":' + EXACT in receipt_of(node, "cars", "exact", {})


@pytest.mark.parametrize("key", ["receipt", "a.json", "...", "a%2Fb", 'Zürich 😀 "?#+'])
def test_any_key_has_a_receipt_right_after_its_write(node, policy, key):
    path = f"{CARS}/{quote(key, safe='')}"
    assert node.ask("PUT", path, {"key": key}).status == 201
    report = verify_receipt(receipt_of(node, "cars", key, {}), policy)
    assert (report.receipt.key, report.proven.revision.data) == (key, {"key": key})
    assert node.ask("GET", path).json["data"] == {"key": key}


@pytest.mark.parametrize(
    ("path", "slug"),
    [
        ("changed/receipt?version=2", "not-found"),
        ("deleted/receipt?version=1", "gone"),
        ("changed/receipt?version=0&as_of_seq=2", "invalid-parameter"),
        ("changed/receipt?as_of=2001-01-01T00:00:00Z&as_of_seq=2", "invalid-parameter"),
        ("changed/receipt?as_of=2001-13-01T00:00:00Z", "invalid-parameter"),
        ("changed/receipt?cosigners=00000000", "cosigners-unknown"),
        ("a%2Fb/receipt", "invalid-name"),
    ],
)
def test_a_request_without_a_receipt_fails(node, policy, path, slug):
    assert node.ask("GET", f"{CARS}/{path}").slug == slug


@pytest.mark.parametrize("key", ["changed", "deleted"])
def test_the_verifier_names_the_request_for_a_receipt(node, policy, tmp_path, capsys, key):
    body = node.ask("GET", f"{CARS}/{key}?proof=true").body
    assert stele_verify(saved(tmp_path, body, policy)) == 1
    assert "/documents/KEY/receipt" in capsys.readouterr().err


@pytest.mark.system
def test_a_new_revision_meets_a_policy_of_several_replicas(start_for_module):
    endpoints = start_for_module(3).endpoints
    with BlockingClient(endpoints) as client:
        client.create_ledger("deeds")
        ledger = client.ledger("deeds")
        ledger.create_table("cars")
        cases = [("", ledger.make_policy(required=2)), ("?cosignatures=3", ledger.make_policy(required=3))]
        for number, (endpoint, (query, policy)) in enumerate(product(endpoints, cases)):
            ledger.put("cars", "k", {"n": number})
            with urlopen(f"{endpoint}{CARS}/k/receipt{query}") as response:  # noqa: S310
                assert verify_receipt(response.read(), policy).proven.revision.data == {"n": number}
