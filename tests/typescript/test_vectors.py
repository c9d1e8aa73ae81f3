"""The verifiers agree on all vectors: in Python, and as packed, in Node.js and Chromium."""

import json
import shutil
import tempfile
from pathlib import Path

import pytest

from stele.rules.declaration import Declaration, Field
from stele.verify.note import ML_DSA_44, VerifierKey
from tests.node.console.browser import started_browser
from tests.typescript.package import run, served
from tests.typescript.vectors import (
    answers,
    documents,
    forgeries,
    key_statements,
    mutations,
    ranges,
    signatures,
    texts,
    trust,
)
from tests.typescript.vectors.builders import changed, receipt, sealed, written
from tests.typescript.vectors.judge import REFUSED, VALID, Vector, judge
from tests.verify.range_prover import POSTINGS, request_of

pytestmark = pytest.mark.system

MUTATED = (
    "absent",
    "answer with two of three",
    "past",
    "block",
    "response",
    "erased, history",
    "approved, current",
    "as of a corrected time",
)


@pytest.fixture(scope="module")
def named():
    groups = (answers, documents, forgeries, key_statements, signatures, texts, trust)
    return {each.name: each for group in groups for each in group.vectors()}


@pytest.fixture
def folder(installed):
    """A folder of this test within the application."""
    with tempfile.TemporaryDirectory(dir=installed) as made:
        shutil.copy(Path(__file__).parent / "vectors" / "judge.js", made)
        yield Path(made)


def in_node(folder, vectors, before=""):
    (folder / "vectors.json").write_text(json.dumps(vectors))
    (folder / "main.js").write_text(f"""
        import {{ readFileSync }} from "node:fs";
        import {{ judgeAll }} from "./judge.js";
        {before};
        console.log(await judgeAll(readFileSync("vectors.json", "utf8")));
    """)
    return json.loads(run("node", "main.js", cwd=folder, timeout_s=600))


async def in_chromium(folder, vectors):
    (folder / "vectors.json").write_text(json.dumps(vectors))
    script = """async (folder) => {
        const { judgeAll } = await import(`/${folder}/judge.js`);
        return judgeAll(await (await fetch(`/${folder}/vectors.json`)).text());
    }"""
    with served(folder.parent) as url:
        async with started_browser() as browser:
            page = await browser.new_page()
            await page.goto(url)
            return json.loads(await page.evaluate(script, folder.name))


async def check_everywhere(folder, vectors):
    in_python = [judge(each) for each in vectors]

    def check(verdicts):
        wrong = [
            f"{vector.name}: expected {vector.expected}; Python: {ours!s:.300}; TypeScript: {theirs!s:.300}"
            for vector, ours, theirs in zip(vectors, in_python, verdicts, strict=True)
            if ours != theirs or vector.expected not in (None, theirs[0])
        ]
        assert not wrong, "\n".join(wrong)

    check(in_node(folder, vectors))
    check(await in_chromium(folder, vectors))


@pytest.mark.timeout(300)
async def test_named_vectors_and_changes_of_every_member(folder, named):
    changes = [each for name in MUTATED for each in mutations.of_every_member(named[name])]
    await check_everywhere(folder, [*named.values(), *changes])


def test_range_proofs(folder):
    vectors = list(ranges.vectors())
    for vector, verdict in zip(vectors, in_node(folder, vectors), strict=True):
        assert (verdict[0], verdict) == (vector.expected, judge(vector)), vector.name


@pytest.mark.slow
async def test_random_changes(folder, named):
    # Python parses all of a timestamp's token, and TypeScript only the way to its hash.
    valid = [
        each
        for each in named.values()
        if each.expected == VALID and each.check in ("receipt", "response") and "timestamp" not in each.name
    ]
    await check_everywhere(folder, list(mutations.at_random(valid, 10_000, seed=1)))


def test_pages_of_a_history(folder):
    """Python checks these responses in its client, so they have no verdict of its verifier."""
    prover = sealed(written({"n": 0}, {"n": 1}))
    proof, newest = prover.history("cars", "k"), ("revisions", 0)
    del proof["document"]["older"], proof["document"]["revision"]["data"]
    author = {"op": "put", "principal": "tester", "author_proof": {"info": prover.journal.blocks[3]["info"]}}
    true = {"proof": proof, "revisions": [prover.answer(prover.current("cars", "k")) | author]}
    empty = {"proof": proof | {"document": {}}, "revisions": []}
    lies = {"op": "delete", "erased": 3, "principal": "eve", "context": {"reason": "invented"}}
    cases = [
        [true],
        *([changed(true, (*newest, name), value)] for name, value in lies.items()),
        [true, empty],
        [{"proof": prover.history("boats", "k"), "revisions": []}, empty],
    ]
    inputs = [{"pages": each, **forgeries.TRUST} for each in cases]
    inputs[-1]["table"] = "boats"
    verdicts = in_node(folder, [Vector("", None, "pages", each) for each in inputs])
    assert verdicts == [[VALID, [[1, "tester"]]], *[[REFUSED, None]] * (len(cases) - 1)]


def test_statements_that_typescript_cannot_evaluate_are_unsupported(folder):
    made, rows = forgeries.indexed(), request_of(forgeries.EVERYTHING, rows=True)
    made.alter("postings", declaration=Declaration((*POSTINGS.fields, Field("OBJECT", "of"))))
    made.put("postings", {"time": {"account": "2026-01-01T00:00:00Z", "amount": "1.00"}})
    statements = (
        "SELECT * FROM postings" + " " * 1_000_000,
        "SELECT * FROM postings WHERE account = ?",
        "SELECT * FROM _ql_committed_postings",
        "SELECT * FROM postings WHERE note = 'a'",
        "SELECT * FROM postings WHERE account = 1",
        "SELECT * FROM postings WHERE account > '1'",
        "SELECT * FROM postings WHERE of = 1",
        "SELECT * FROM postings ORDER BY account",
        "SELECT * FROM postings ORDER BY amount",
        "SELECT * FROM postings ORDER BY account, day DESC",
        "SELECT * FROM postings LIMIT 0",
        "SELECT day AS Account FROM postings ORDER BY account",
        "SELECT day, day FROM postings",
        "SELECT day, COUNT(*) FROM postings",
        "SELECT SUM(day) FROM postings",
        "SELECT postings FROM postings",
        "SELECT VALUE day FROM postings",
    )
    every = forgeries.statement(made.publish(), "SELECT * FROM postings", [], rows)
    receipts = [every | {"statement": each} for each in statements]
    receipts += [every | {"receipt": 2}, changed(every, "proof.parts", every["proof"]["parts"] * 2)]
    vectors = [*map(forgeries.verdict, receipts)]
    demand = ["invoice", [signatures.ADA.verifier_key()]]
    vectors.append(forgeries.verdict(json.loads(forgeries.cosigned()), trust.TWO, signers=[demand]))
    assert in_node(folder, vectors) == [["unsupported", None]] * len(vectors)


def test_ml_dsa_and_erasure_lists_are_unsupported(folder):
    text = f"{trust.KEYS}witness w {VerifierKey('w', ML_DSA_44, bytes(1_312))}\nquorum w\n"
    vectors = [Vector("ML-DSA", None, "policy", {"text": text}), receipt("list", None, {"erasure_list": 1})]
    assert in_node(folder, vectors) == [["unsupported", None]] * 2


@pytest.mark.parametrize(
    "lack",
    [
        "delete globalThis.crypto",
        "crypto.subtle.importKey = () => Promise.reject(new DOMException('', 'NotSupportedError'))",
    ],
    ids=["WebCrypto", "Ed25519"],
)
def test_an_old_runtime_verifies_nothing_and_raises_no_alarm(folder, named, lack):
    vectors = [named["current"], named["keys rotated, policy 0"]]
    assert in_node(folder, vectors, lack) == [["unsupported", None]] * 2
