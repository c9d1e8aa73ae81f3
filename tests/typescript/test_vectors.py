"""The verifiers agree on all vectors: in Python, and as packed, in Node.js and Chromium."""

import json
import shutil
import tempfile
from pathlib import Path

import pytest

from stele.verify.note import ML_DSA_44, VerifierKey
from tests.node.console.browser import started_browser
from tests.typescript.package import run, served
from tests.typescript.vectors import answers, documents, mutations, ranges, signatures, texts, trust
from tests.typescript.vectors.builders import receipt
from tests.typescript.vectors.judge import VALID, Vector, judge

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
    groups = (answers, documents, signatures, texts, trust)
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
