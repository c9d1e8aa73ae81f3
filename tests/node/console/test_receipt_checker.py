"""The receipt checker, opened as a file in a real browser without a network."""

import json
import subprocess
import sys

import pytest
import pytest_asyncio

from stele.client import verify_query_receipt
from stele.format.answer import answer_receipt, answer_text, sign_answer, tables_lines, tables_text
from stele.format.canonical import canonicalize
from stele.verify import TrustPolicy
from tests.commands import stele
from tests.node.console.browser import Watched, started_browser
from tests.typescript.vectors import answers, documents, signatures
from tests.typescript.vectors.builders import claim, sealed
from tests.typescript.vectors.judge import NEWER, VALID
from tests.verify.claims import ALL

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

# Pasting through Playwright would take a round trip for each step.
PASTE_ALL = """async (pairs) => {
    const [result, states] = [document.querySelector("#result"), []];
    for (const [receipt, policy] of pairs) {
        document.querySelector("#receipt").value = receipt;
        document.querySelector("#policy").value = policy;
        document.querySelector("button").click();
        while (!result.dataset.state) await new Promise((done) => setTimeout(done));
        states.push([result.dataset.state, result.querySelector(".verdict").textContent]);
    }
    return states;
}"""


@pytest.fixture(scope="module")
def vectors():
    found = [each for group in (answers, documents, signatures) for each in group.vectors()]
    return {
        each.name: each
        for each in found
        if each.check in ("receipt", "answer") and not each.inputs.get("signers")
    }


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    path = tmp_path_factory.mktemp("checker") / "check.html"
    path.write_bytes(subprocess.check_output([sys.executable, "-m", "node.cli.main", "receipt-checker"]))
    return path


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def checker(path):
    async with started_browser() as browser:
        context = await browser.new_context(viewport={"width": 390, "height": 800}, offline=True)
        watched, asked = Watched(await context.new_page(), path.as_uri()), []
        watched.page.on("request", lambda request: asked.append(request.url))
        await watched.open("")
        yield watched.page
        assert (asked, watched.complaints) == ([path.as_uri()], [])


async def verdict(page, receipt, policy=ALL):
    text = receipt if isinstance(receipt, str) else json.dumps(receipt)
    ((state, _),) = await page.evaluate(PASTE_ALL, [[text, str(policy)]])
    return state, await page.inner_text("#result")


async def test_exactly_the_valid_receipts_of_every_kind_are_verified(checker, vectors):
    pairs = [[each.inputs["text"], each.inputs["policy"]] for each in vectors.values()]
    kinds = set()
    for vector, (state, said) in zip(vectors.values(), await checker.evaluate(PASTE_ALL, pairs), strict=True):
        allowed = {VALID: ["proved"], NEWER: ["unknown"]}.get(vector.expected, ["wrong", "unknown"])
        assert state in allowed, (vector.name, said)
        if state == "proved":
            kinds.add(json.loads(vector.inputs["text"])["kind"])
    assert kinds >= {"revision", "current", "absence", "as-of", "history", "block", "cosigned"}


async def test_files_are_checked_and_their_text_stays_text(checker):
    data = {"<b>": "</pre><img src=x>", "amount": "\u202e12000", "long": "x" * 500}
    text = json.dumps(claim(sealed(documents.written(data)), "current"))
    for name, content in (("receipt", text), ("policy", "\ufeff" + str(ALL).replace("\n", "\r\n"))):
        file = {"name": name, "mimeType": "text/plain", "buffer": content.encode()}
        await checker.set_input_files(f"#{name}-file", file)
    await checker.wait_for_selector("[data-state=proved]")
    assert json.loads(await checker.text_content("#result pre")) == data
    assert await checker.get_attribute("#result .character", "data-code") == "\\u202e"
    assert await checker.evaluate("document.documentElement.scrollWidth") <= 390

    await checker.fill("#receipt", text.replace("12000", "13000"))
    await checker.wait_for_selector("[data-state=wrong]")
    assert "13000" not in await checker.inner_text("#result")
    await checker.set_input_files("#policy-file", [])
    assert await checker.inner_text("#result") == ""


async def test_an_answer_shows_what_was_signed(checker, vectors):
    inputs = vectors["answer with two of three"].inputs
    _, said = await verdict(checker, inputs["text"], inputs["policy"])
    signed = ("2 of 3 replicas", answers.CLAIM["statement"], "<b>c7</b>", "<i>a warning</i>", "1 erased")
    assert [each for each in (*signed, "block 2, 2026-03-31 16:00") if each not in said] == []
    assert await checker.locator("th").all_text_contents() == answers.RESULT["columns"]
    assert await checker.locator("td").all_text_contents() == [
        "<img src=x>",
        "1200.00",
        "0.5",
        "é",
        "7.25",
        "1",
    ]
    assert await checker.locator("td.number").count() == 4


async def test_rows_in_postgresqls_dialect_are_shown_under_their_columns(checker, vectors):
    inputs = vectors["answer with two of three"].inputs
    checkpoint = json.loads(inputs["text"])["proof"]["checkpoint"]
    types = [{"type": each, "modifier": -1} for each in ("numeric", "int8", "text", "text")]
    signed = answers.CLAIM | {"dialect": "postgres", "column_types": types, "time_zone": "Asia/Tokyo"}
    columns = ["amt", "?column?", "?column?", "0"]
    result = canonicalize({"columns": columns, "rows": [["40.10", "7", "<b>", "1.5"], [None, "8", "", None]]})
    text = answer_text(checkpoint.partition("\n\n")[0] + "\n", signed, result)
    lines = "".join(sign_answer(each, text) for each in (answers.N0, answers.N1))
    receipt = json.loads(answer_receipt(signed, result, checkpoint, lines))
    assert (await verdict(checker, receipt, inputs["policy"]))[0] == "proved"
    assert await checker.locator("th").all_text_contents() == columns
    assert await checker.locator("td").all_text_contents() == [
        "40.10",
        "7",
        "<b>",
        "1.5",
        "null",
        "8",
        "",
        "null",
    ]
    assert await checker.locator("td.number").all_text_contents() == ["40.10", "7", "8"]


async def test_an_answer_lists_its_tables_and_saves_the_file_of_the_command(checker, vectors, tmp_path):
    inputs = vectors["answer with two of three"].inputs
    assert "does not record its tables" in (await verdict(checker, inputs["text"], inputs["policy"]))[1]
    checkpoint, keys = json.loads(inputs["text"])["proof"]["checkpoint"], (answers.N0, answers.N1)
    notes = ["=1+1", " @a", "-1.50", "", None, 'a,"b"\n', "é", True, {"x": ["1e300", "1e300"]}]
    rows = [{"total": f"-{10**20 + n}.10", "note": notes[n % len(notes)]} for n in range(150)]
    types = {"*": {"total": "decimal", "note": {"x": {"0": "number"}}}}
    result = canonicalize({"columns": ["total", "note"], "rows": [*rows, {}, 7], "row_types": types})
    text = answer_text(checkpoint.partition("\n\n")[0] + "\n", answers.CLAIM, result)
    tables = canonicalize({"tables": [{"id": "a@1", "block": 2}, {"id": "b@1", "block": 2, "from_block": 1}]})
    lines = "".join(sign_answer(each, text) for each in keys)
    lines += tables_lines(tables, [sign_answer(each, tables_text(text, tables)) for each in keys])
    receipt = answer_receipt(answers.CLAIM, result, checkpoint, lines)
    _, said = await verdict(checker, receipt.decode(), inputs["policy"])
    assert [each for each in ("a@1 as of block 2", "b@1 from block 1 to block 2") if each not in said] == []
    assert await checker.locator("tbody tr").count() == 100
    assert await checker.evaluate("document.documentElement.scrollWidth") <= 390
    async with checker.expect_download() as download:
        await checker.click("#save-csv")
    await (await download.value).save_as(tmp_path / "page.csv")
    (file := tmp_path / "receipt.json").write_bytes(receipt)
    (policy := tmp_path / "policy").write_text(inputs["policy"])
    assert stele("verify", file, "--policy", policy, "--csv", tmp_path / "command.csv").code == 0
    saved = (tmp_path / "page.csv").read_bytes()
    assert saved == (tmp_path / "command.csv").read_bytes()
    assert saved.startswith(b"total,note,_1\n-100000000000000000000.10,'=1+1,\n")
    assert saved.endswith(b",,\n,,7\n")


@pytest.mark.parametrize(
    ("source", "tables", "caveat"),
    [
        ("changes()", None, "proves no absence"),
        ("CHANGES /* all */ (1)", [], "proves no absence"),
        ("Changes -- all\n()", [{"id": "a@1", "block": 2, "from_block": 0}], "not other tables"),
        ("changes", None, None),
    ],
)
async def test_each_verifier_says_what_changes_leaves_open(
    checker, vectors, tmp_path, source, tables, caveat
):
    inputs, keys = vectors["answer with two of three"].inputs, (answers.N0, answers.N1)
    checkpoint = json.loads(inputs["text"])["proof"]["checkpoint"]
    signed = answers.CLAIM | {"statement": f"SELECT * FROM {source}", "warnings": []}  # noqa: S608
    result = canonicalize({"columns": [], "rows": []})
    text = answer_text(checkpoint.partition("\n\n")[0] + "\n", signed, result)
    lines = "".join(sign_answer(each, text) for each in keys)
    if tables is not None:
        listed = canonicalize({"tables": tables})
        lines += tables_lines(listed, [sign_answer(each, tables_text(text, listed)) for each in keys])
    (file := tmp_path / "receipt.json").write_bytes(answer_receipt(signed, result, checkpoint, lines))
    (policy := tmp_path / "policy").write_text(inputs["policy"])
    for said in (
        (await verdict(checker, file.read_text(), inputs["policy"]))[1],
        stele("verify", file, "--policy", policy).out,
        subprocess.check_output(  # noqa: ASYNC221
            [sys.executable, "examples/verify_receipt.py", file, "--policy", policy], text=True
        ),
        verify_query_receipt(file.read_bytes(), TrustPolicy.parse(inputs["policy"])).caveat or "",
    ):
        assert caveat in said if caveat else "changes()" not in said


async def test_other_keys_and_newer_kinds_are_not_called_forged(checker, vectors):
    true = json.loads(vectors["current"].inputs["text"])
    unsigned = true["proof"]["checkpoint"].rsplit("—", 1)[0]
    for receipt, policy, cause in (
        (true | {"proof": true["proof"] | {"checkpoint": unsigned}}, ALL, "keys may have changed"),
        (true | {"receipt": 9}, ALL, "newer"),
        (true | {"kind": "future"}, ALL, "newer"),
        (true, "no policy", "policy, line 1"),
        ("", ALL, "paste the receipt"),
    ):
        state, said = await verdict(checker, receipt, policy)
        assert (state, cause in said) == ("unknown", True), said
