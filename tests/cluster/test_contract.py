"""schemathesis reads /openapi.json from a running cluster and tries what the schema allows and forbids."""

from __future__ import annotations

import json
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster

# A node may answer 503 (no leader, a `min_seq` that it has not got yet). And not every document the schema
# allows is one: JSON Schema cannot say "no number beyond 2^53 at any depth", "this table exists" or "the
# idempotency key is new"; refusals of those are tested by hand in tests/node. Bulk loads and imports are
# NDJSON, which schemathesis cannot make, and change streams do not end.
SETTINGS = """
[phases.coverage]
unexpected-methods = ["PATCH"]
[checks.not_a_server_error]
expected-statuses = ["2xx", "3xx", "4xx", "503"]
[checks.negative_data_rejection]
# The defaults, and 413: a batch with too many transactions can be too large as well.
expected-statuses = [400, 401, 403, 404, 405, 406, 409, 413, 415, 422, 428, 429, "5xx"]
[checks.positive_data_acceptance]
enabled = false
[[operations]]
include-operation-id = "bulkLoad"
enabled = false
[[operations]]
include-operation-id = "importBlocks"
enabled = false
[[operations]]
include-operation-id = "importQldb"
enabled = false
[[operations]]
include-operation-id = "streamChanges"
enabled = false
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Of one node: what others add is no matter of the schema."""
    with Cluster(tmp_path, 1).running() as made:
        yield made


WAITING = {"min_seq", "cosignatures", "cosigners"}
"""Parameters whose valid values wait for seconds. tests/node/api has them."""


def part_to_test(schema: dict[str, Any]) -> dict[str, Any]:
    """Keep each optional parameter at one route only: the same code reads it at all others."""
    seen: set[str] = set()
    for operations in schema["paths"].values():
        for operation in operations.values():
            kept = []
            for parameter in operation.get("parameters", []):
                text = json.dumps(parameter, sort_keys=True)
                if parameter["required"] or (parameter["name"] not in WAITING and text not in seen):
                    kept.append(parameter)
                seen.add(text)
            operation["parameters"] = kept
    return schema


@pytest.mark.extended
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("phase", "mode"),
    [
        ("coverage", "positive"),
        ("coverage", "negative"),
        pytest.param("fuzzing", "all", marks=pytest.mark.slow),
    ],
)
def test_the_api_is_what_its_schema_says(cluster: Cluster, tmp_path: Path, phase: str, mode: str) -> None:
    url = cluster.nodes()[0].http
    with urllib.request.urlopen(f"{url}/openapi.json", timeout=60) as answer:  # noqa: S310
        schema = part_to_test(json.load(answer))
    (tmp_path / "openapi.json").write_text(json.dumps(schema))
    (tmp_path / "schemathesis.toml").write_text(SETTINGS)
    tool = Path(sys.executable).with_name("schemathesis")
    command = [str(tool), "run", "openapi.json", "--url", url, "--mode", mode]
    command += ["--phases", phase, "--max-examples", "10", "--workers", "1", "--no-color"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=400, check=False, cwd=tmp_path)
    assert done.returncode == 0, done.stdout.partition("= WARNINGS =")[0][-8000:] + done.stderr[-2000:]
    assert "Operations" in done.stdout
