"""The TypeScript client says what to do with a policy from before a recovery."""

import json
import shutil

import pytest

from node.upkeep.recovery import recover
from tests.node.served import ServedNode
from tests.typescript import test_client

pytestmark = pytest.mark.system
application = test_client.application


def test_a_read_names_the_recovery(application):
    with ServedNode(application) as node:
        policy = test_client.prepare(application, node.url).read_text()
    shutil.copytree(node.config.data_dir / "store", application / "restored" / "store")
    restored = ServedNode(application, {"node_id": "n3", "data_dir": application / "restored"})
    recover(restored.config, "a fire", lambda: None)
    script = f"""
        import {{ Client, TrustPolicy }} from "stele-ledger";
        const trust = await TrustPolicy.parse({json.dumps(policy)});
        const ledger = new Client("{restored.url}", {{ trust, timeoutMs: 3000 }}).ledger("bank");
        await ledger.get("t", "a").catch((error) => console.log(error.code, error.message));"""
    with restored:
        restored.ask("PUT", "/v1/ledgers/bank/tables/t")
        shown = test_client.evaluate(application, script)
    assert shown.startswith("unsigned")
    assert "recovery" in shown
    assert "stele policy make" in shown
