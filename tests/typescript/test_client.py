"""The installed TypeScript client against one node. The tests in client/ run in Node.js."""

import asyncio
import json
import re
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from stele.client import BlockingClient, Client, TrustPolicy
from stele.client.queries.postgres import Statement
from stele.format.api_token import key_id_of, new_token, token_hash
from tests.cluster.members import Members
from tests.commands import stele, steled
from tests.deploy.test_nginx import NGINX, Site
from tests.house.tree import ROOT
from tests.node.served import ServedNode
from tests.typescript import statements
from tests.typescript.package import SOURCE, TOOLS, run
from tests.waiting import eventually

SCRIPTS = Path(__file__).parent / "client"
SUITES = ("values", "operations", "failures", "outcomes", "batching", "proofs", "complete", "cosigned")

pytestmark = pytest.mark.system


@pytest.fixture
def application(installed, tmp_path):
    shutil.copytree(SCRIPTS, tmp_path, dirs_exist_ok=True)
    shutil.copy(installed / "package.json", tmp_path)
    (tmp_path / "node_modules").symlink_to(installed / "node_modules")
    return tmp_path


def prepare(application, endpoint, token=None):
    """Create the ledger `bank`, and write the files that the scripts read. Returns the policy's path."""
    variables = {"STELE_ENDPOINTS": endpoint} | ({"STELE_TOKEN": token} if token else {})
    policy = application / "trust.policy"
    assert stele("ledger", "create", "bank", **variables).code == 0
    assert stele("policy", "make", "bank", "-o", policy, **variables).code == 0
    settings = {"endpoint": endpoint, "policy": policy.read_text()} | ({"token": token} if token else {})
    (application / "node.json").write_text(json.dumps(settings))
    return policy


def evaluate(application, script):
    return run("node", "--input-type=module", "-e", script, cwd=application)


@pytest.mark.timeout(300)
def test_suites_pass_in_nodejs(application):
    token = new_token()
    settings = {"access_control": True, "first_token": f"{key_id_of(token)}:{token_hash(token)}"}
    with Members(application, ["n0"], **settings).running() as members:
        url, headers = members.url("n0"), {"Authorization": f"Bearer {token}"}

        def has_keys():
            status, keys = members.ask("n0", "GET", "/v1/cluster/keys", headers=headers)
            return status == 200 and keys["replicas"]

        eventually(has_keys)
        prepare(application, url, token)
        suites = [f"{each}.js" for each in SUITES]
        run("node", "--test", "--test-reporter=spec", *suites, cwd=application)


async def create_tables_with_cascades(url):
    child = "(id int PRIMARY KEY, buyer int REFERENCES users ON DELETE"
    async with Client(url) as client:
        for table in ("users (id int PRIMARY KEY)", f"carts {child} CASCADE)", f"orders {child} SET NULL)"):
            async for _ in client.ledger("bank").postgres().run(Statement(f"CREATE TABLE {table}")):
                pass


def test_verified_writes_check_what_was_sent_and_their_receipts_pass_in_python(application):
    script = """
        import { connect, trust } from "./support.js";
        const bank = connect({ trust }).ledger("bank");
        await bank.createTable("t", { fields: ["d DECIMAL(9, 2)"] });
        const verify = { verify: true };
        const made = [await bank.put("t", "k", { d: 1 }, verify), await bank.delete("t", "k", verify)];
        console.log(JSON.stringify(made.map((each) => each.receipt())));"""
    with ServedNode(application) as node:
        policy = prepare(application, node.url)
        asyncio.run(create_tables_with_cascades(node.url))
        run("node", "--test-reporter=spec", "verified.js", cwd=application)
        receipts = json.loads(evaluate(application, script))
    for version, text in enumerate(receipts):
        (application / "receipt.json").write_text(text)
        assert stele("verify", application / "receipt.json", "--policy", policy).code == 0
        assert json.loads(text)["version"] == version


def test_a_bundle_for_browsers_follows_outside_writes_where_the_runtime_can(application):
    bundling = ["--bundle", "--minify", "--format=esm", "--platform=browser", "--outfile=bundle.js"]
    run(TOOLS / "esbuild", "stele-ledger", *bundling, cwd=application)
    script = """
        const { Client } = await import("./bundle.js");
        const bank = new Client(endpoint).ledger("bank");
        let runs = 0;
        const work = async (tx) => {
          await tx.update("t", "k", { add: { n: 1 } });
          if (++runs === 1) await bank.put("t", "k", { n: 0 });
          return "committed";
        };
        console.log(await bank.transact(work).catch((error) => error.name), runs);"""
    runtimes = {
        "delete process.getBuiltinModule": "OwnWriteConflict 1\n",
        "process.getBuiltinModule = () => ({})": "committed 2\n",
    }
    with ServedNode(application) as node, BlockingClient(node.url) as client:
        client.create_ledger("bank")
        client.ledger("bank").create_table("t")
        client.ledger("bank").put("t", "k", {"n": 0})
        for runtime, printed in runtimes.items():
            assert evaluate(application, f'{runtime}; const endpoint = "{node.url}"; {script}') == printed


def test_receipts_are_those_of_python(application):
    asked = [
        ("k", {}, {}),
        ("k", {"version": 0}, {"version": 0}),
        ("k", {"version": 1}, {"version": 1}),
        ("k", {"asOfSeq": 3}, {"as_of_seq": 3}),
        ("k", {"history": True}, {"history": True}),
        ("none", {}, {}),
    ]
    with ServedNode(application, {"allow_erasure": True}) as node:
        policy = prepare(application, node.url)
        with BlockingClient(node.url, trust=TrustPolicy.parse(policy.read_text())) as client:
            bank = client.ledger("bank")
            bank.create_table("t")
            for number in (1, 1e-7):
                bank.put("t", "k", {"é": number, "__proto__": {}})
            bank.erase("t", "k", [0], reason="test")
            receipts = [[key, options, bank.receipt("t", key, **own).decode()] for key, options, own in asked]
        script = f"""
            import {{ verifyReceipt }} from "stele-ledger";
            import {{ connect, trust }} from "./support.js";
            const bank = connect({{ trust }}).ledger("bank");
            for (const [key, options, ofPython] of {json.dumps(receipts)}) {{
              await verifyReceipt(ofPython, trust);
              console.log(JSON.stringify(await bank.receipt("t", key, options)));
            }}"""
        made = map(json.loads, evaluate(application, script).splitlines())
    for text, (_, _, expected) in zip(made, receipts, strict=True):
        assert json.loads(text) == json.loads(expected)
        (application / "receipt.json").write_text(text)
        assert stele("verify", application / "receipt.json", "--policy", policy).code == 0


@pytest.mark.parametrize("count", [40, pytest.param(1_000, marks=pytest.mark.slow)])
def test_complete_results_and_their_receipts_are_those_of_python(application, count):
    asked = [statements.provable(seed) for seed in range(count)]
    with ServedNode(application) as node:
        policy = prepare(application, node.url)
        with BlockingClient(node.url, trust=TrustPolicy.parse(policy.read_text())) as client:
            bank = client.ledger("bank")
            statements.fill(bank, seed=count)
            provable = [[text, given, bank.query_receipt(text, *given).decode()] for text, given in asked]
            receipts = {
                name: json.loads(bank.query_receipt(*each)) for name, each in statements.OF_RECEIPTS.items()
            }
        cases = {"provable": provable, "receipts": receipts, "others": statements.NOT_PROVABLE}
        (application / "statements.json").write_text(json.dumps(cases))
        run("node", "--test-reporter=spec", "statements.js", cwd=application)


def test_a_repeat_that_the_node_cannot_compare_may_have_happened(application):
    script = """
        import { connect } from "./support.js";
        const repeated = connect({}).ledger("bank").put("t", "k", {}, { idempotencyKey: "once" });
        await repeated.catch((error) => console.log(error.name, error.mayHaveHappened));"""
    with ServedNode(application) as node, BlockingClient(node.url) as client:
        prepare(application, node.url)
        bank = client.ledger("bank")
        bank.create_table("t")
        bank.put("t", "k", {}, idempotency_key="once")
        bank.erase("t", "k", "all", reason="test")
        assert evaluate(application, script) == "Conflict true\n"


@pytest.mark.slow
@pytest.mark.parametrize("verify", ["false", pytest.param("true", marks=pytest.mark.extended)])
def test_an_old_policy_follows_new_keys_and_remembers_them(application, verify):
    script = (
        f"const verify = {verify};"
        + """
        import { FileMemory } from "stele-ledger/node";
        import { connect, trust } from "./support.js";
        const routedBy = new Set();
        const watching = (url, init) => {
          if (url.includes("$system")) routedBy.add(init.headers["Stele-Ledger"]);
          return fetch(url, init);
        };
        const bank = connect({ trust, memory: new FileMemory("memory"), fetch: watching }).ledger("bank");
        await bank.createTable("t");
        const { key } = await bank.add("t", {}, { verify });
        console.log((await bank.get("t", key)).verified, ...routedBy);"""
    )
    with Members(application, ["n0"]).running() as members:
        members.settled()
        prepare(application, members.url("n0"))
        assert evaluate(application, script) == "true\n"
        for command in ("rotate-replica", "add-log-key", "rotate-log"):
            steled("keys", command, "--config", application / "n0.toml")
            assert members.stele("checkpoint", "show", "$system").code == 0
        steled("keys", "remove-former", "--config", application / "n0.toml")
        members.stop("n0")
        members.start()
        assert evaluate(application, script) == "true bank\n"
        assert evaluate(application, script) == "true\n"


@pytest.mark.extended
def test_examples_and_generated_types_compile_and_the_examples_run(application):
    """A comment after `console.log` is a line that the example prints."""
    pages = {"manual": ROOT / "docs/develop/typescript.md", "readme": SOURCE / "README.md"}
    with ServedNode(application) as node:
        prepare(application, node.url)
        for name, page in pages.items():
            program = "".join(re.findall(r"^```ts\n(.*?)^```", page.read_text(), re.M | re.S))
            (application / f"{name}.ts").write_text(program.replace("http://127.0.0.1:7400", node.url))
        run(TOOLS / "openapi-typescript", f"{node.url}/openapi.json", "-o", "api.ts", cwd=application)
        strict = ["--strict", "--exactOptionalPropertyTypes", "--module", "nodenext", "--skipDefaultLibCheck"]
        types = ["--typeRoots", TOOLS.parent / "@types", "--types", "node"]
        run(TOOLS / "tsc", *strict, *types, *application.glob("*.ts"), cwd=application)
        for name, page in pages.items():
            shown = re.findall(r"console\.log.*; // (.+)", page.read_text())
            printed = run("node", f"{name}.js", cwd=application).splitlines()
            assert shown
            assert set(shown) <= set(printed)


@pytest.mark.slow
@pytest.mark.skipif(NGINX is None, reason="nginx is not installed")
def test_proofs_and_streams_pass_a_proxy_that_routes_by_ledger(application, monkeypatch):
    script = """
        import { readFileSync } from "node:fs";
        import { Client, TrustPolicy } from "stele-ledger";
        for (const [cluster, name] of [["a", "order"], ["b", "orders"]]) {
          const trust = await TrustPolicy.parse(readFileSync(`site/${cluster}.policy`, "utf8"));
          const ledger = new Client(process.env.PROXY, { trust, token: process.env.TOKEN }).ledger(name);
          await ledger.createTable("t");
          await ledger.transact((tx) => tx.put("t", "%2F?é", { cluster }));
          for await (const { revisions } of ledger.changes({ tables: ["t"], fromSeq: 0 })) {
            const { data, verified } = await ledger.get("t", revisions[0].key);
            console.log(data.cluster, verified);
            break;
          }
        }"""
    with ExitStack() as stack:
        site = Site(application / "site", stack, ["n0"])
        for name, value in {"PROXY": site.url, "TOKEN": site.token, "NODE_EXTRA_CA_CERTS": site.ca}.items():
            monkeypatch.setenv(name, str(value))
        assert evaluate(application, script) == "a true\nb true\n"
