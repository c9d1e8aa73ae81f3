"""The state machines of the last release and of this version make the same bytes from the same entries.

Each version has a store. After every kill or clean stop, the versions exchange their stores and continue.
"""

import random
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from storage.commands import decode_group
from storage.store import Store
from tests.forks import environment_of
from tests.house.tree import ROOT
from tests.releases import PREVIOUS, python_command, tree_of
from tests.releases.same_bytes import replica
from tests.releases.same_bytes.entries import TABLES, Entries
from tests.releases.same_bytes.replica import Report, Run, Step

pytestmark = pytest.mark.system

REFUSALS = {
    "approval-required", "condition-failed", "constraint-violation", "deletion-protected", "document-missing",
    "idempotency-key-expired", "idempotency-key-reused", "index-value-too-large", "ledger-replaced",
    "ledger-unknown", "malformed", "nothing-to-seal", "quota-exceeded", "revision-unknown", "rule-refused",
    "signature-invalid", "stream-gap", "table-dropped", "table-exists", "table-unknown",
    "transaction-id-used", "unique-violation", "version-mismatch", "write-once",
    "rule:add", "rule:closed", "rule:covered", "rule:not-null", "rule:references", "rule:type",
}  # fmt: skip
COMMITS = {
    "Transact", "Updating", "Load", "SignedLoad", "Erase", "Seal", "DeclareTable", "DropTable", "UndropTable",
    "CreateIndex", "CreateProvableIndex", "DropIndex", "DropLedger", "ForgetRequests",
    "signed", "system", "stream", "conditions", "repeated", "duplicates", "overtaken", "missing", "forbidden",
    "delete:plain", "delete:indexed", "update:plain", "update:accounts", *(f"put:{each}" for each in TABLES),
}  # fmt: skip


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(each, marks=pytest.mark.extended) for each in range(1, 6))]
)
def test_both_versions_make_the_same_bytes_and_open_each_others_stores(seed, tmp_path):
    runs = drawn(random.Random(seed), tmp_path / "leader")
    stores = [tmp_path / "first", tmp_path / "second"]
    for run in runs:
        old, new = reported(tree_of(PREVIOUS), stores[0], run), reported(ROOT, stores[1], run)
        assert [*new.entries] == [*old.entries] == [*range(run.reported + 1, len(run.steps) + 1)]
        for index, seen in old.entries.items():
            assert new.entries[index] == seen, f"entry {index}: {decode_group(run.steps[index - 1].payload)}"[
                :4000
            ]
        for key in sorted(old.rows.keys() | new.rows.keys()):
            assert new.rows.get(key) == old.rows.get(key), f"row {key} after entry {len(run.steps)}"
        stores.reverse()


def drawn(rng, path):
    """The work of each pair of processes."""
    runs, steps = [], []
    with closing(Store.open(path)) as store:
        entries = Entries(rng, store)
        for ending in rng.sample(["kill", "kill", "close"], 3):
            start, count = len(steps), rng.randrange(100, 150)
            for number in range(1, count + 1):
                payload = entries.draw(is_first=number == 1, is_last=number == count)
                steps.append(Step(payload, rng.random() < 0.3, number < count and rng.random() < 0.01))
            runs.append(Run([*steps], start, ending))
        unreached = (REFUSALS | COMMITS) - entries.reached.keys()
        assert not unreached
        assert not entries.malformed
        # The last processes check the stores.
        return [*runs, Run(steps, len(steps), "close")]


def reported(tree, path, run):
    """Run a replica with the code in `tree`."""
    command, given = python_command(tree, replica.__file__, path), msgspec.msgpack.encode(run)
    done = subprocess.run(command, input=given, env=environment_of(tree), capture_output=True, check=False)
    assert done.returncode == (-signal.SIGKILL if run.ending == "kill" else 0), done.stderr.decode()
    report = msgspec.msgpack.decode(done.stdout, type=Report)
    assert Path(report.code).parents[1] == tree
    assert not report.findings, f"fsck of {tree} after entry {run.reported}"
    return report
