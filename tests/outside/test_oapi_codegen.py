"""A Go client that oapi-codegen generates from the served OpenAPI document."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stele.client import BlockingClient
from tests.node.served import ServedNode
from tests.outside.programs import program

pytestmark = pytest.mark.extended

HERE = Path(__file__).parent
PAYMENT = {"cents": 2**53 - 1, "amount": 1234567.89}


def test_a_generated_client_keeps_numbers_and_fetches_a_receipt(tmp_path):
    generator = program("oapi") / "oapi-codegen"
    environment = {**os.environ, "CGO_ENABLED": "0", "GOPROXY": "off"}

    def run(*command):
        return subprocess.check_output(command, cwd=tmp_path, env=environment, timeout=300)

    for source in ("go/oapi/go.mod", "go/oapi/go.sum", "oapi_client/main.go"):
        shutil.copy(HERE / source, tmp_path)
    (tmp_path / "node").mkdir()
    with ServedNode(tmp_path / "node") as node, BlockingClient(node.url) as client:
        node.ledger("bank", "payments")
        (tmp_path / "openapi.json").write_bytes(node.ask("GET", "/openapi.json").body)
        run(generator, "-package", "main", "-generate", "types,client", "-o", "client.go", "openapi.json")
        run("go", "build", "-o", "client", ".")
        seen = json.loads(run("./client", node.url))
        assert node.ask("GET", "/v1/ledgers/bank/tables/payments/documents/p1").json["data"] == PAYMENT
        (tmp_path / "trust.policy").write_text(str(client.ledger("bank").make_policy()))
    receipt = seen.pop("receipt")
    assert seen == {**PAYMENT, "key": "p1"}
    assert json.loads(receipt)["proof"]["document"]["revision"]["data"] == PAYMENT
    (tmp_path / "receipt.json").write_text(receipt)
    run(Path(sys.executable).with_name("stele"), "verify", "receipt.json", "--policy", "trust.policy")
