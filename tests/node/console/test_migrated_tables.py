"""Links, orders and values on the pages of tables that PostgreSQL's dialect has made."""

import html
import re

import pytest

from tests.node.console.browser import Watched, started_browser
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

PAGES = "/console/ledgers/shop"
STATEMENTS = (
    "CREATE TYPE urgency AS ENUM ('low', 'medium', 'high')",
    "CREATE TABLE parent (id int PRIMARY KEY, code int UNIQUE)",
    "CREATE TABLE child (id int PRIMARY KEY, a int REFERENCES parent (code), b int REFERENCES parent)",
    "INSERT INTO parent VALUES (1, 2), (2, 1)",
    "INSERT INTO child VALUES (7, 2, 1)",
    "CREATE TABLE task (id int PRIMARY KEY, urgency urgency, took interval, host inet, note text)",
    "INSERT INTO task VALUES (1, 'high', '10 days', '10.0.0.1', 'a  b'), (2, 'low', '2 days', NULL, NULL)",
    "INSERT INTO task (id, urgency) VALUES (3, NULL), (4, 'medium')",
    "CREATE TABLE bill (id int PRIMARY KEY)",
    "INSERT INTO bill VALUES (1), (2), (3), (4)",
    "ALTER TABLE bill ADD state text DEFAULT 'open', ADD credit int DEFAULT 111",
    "UPDATE bill SET state = 'done' WHERE id = 2",
)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        served.ledger("shop")
        for each in STATEMENTS:
            execute(served, each)
        yield served


def execute(node, statement):
    answer = node.ask("POST", "/v1/ledgers/shop/query", {"statement": statement, "dialect": "postgres"})
    assert answer.status == 200, answer.body
    return answer.json


def opened(node, path):
    answer = node.ask("GET", path)
    if "Location" in answer.headers:
        return opened(node, answer.headers["Location"])
    assert answer.status == 200, answer.body
    return html.unescape(answer.body.decode())


def document_links(node, path, table):
    return re.findall(f'href="({PAGES}/tables/{table}/documents/[^"]*)"', opened(node, path))


def test_a_value_of_a_unique_column_is_not_taken_for_a_key(node):
    assert document_links(node, f"{PAGES}/tables/child", "parent") == [f"{PAGES}/tables/parent/documents/1"]


def test_a_link_to_a_revision_does_not_open_a_later_table_of_that_name(node):
    table, key = "/v1/ledgers/shop/tables/draft", "documents/k"
    node.ask("PUT", table)
    seq = node.ask("PUT", f"{table}/{key}", {"v": "former"}).json["seq"]
    node.ask("PUT", f"{table}/{key}", {"v": "private"})
    erasure = {"table": "draft", "key": "k", "versions": [1], "reason": "asked for"}
    node.ask("PUT", f"{table}/{key}", {"v": "last"})
    erased = node.ask("POST", "/v1/ledgers/shop/erasures", erasure).json["seq"]
    pages = (f"activity?table=draft&until={seq}", f"blocks/{seq}", f"tables/draft?as_of={seq}")
    links = [document_links(node, f"{PAGES}/{each}", "draft")[0] for each in pages]
    (of_erasure,) = document_links(node, f"{PAGES}/blocks/{erased}", "draft")
    assert all('"former"</pre>' in re.sub(r"\s*}", "", opened(node, each)) for each in links)
    assert '"last"</pre>' in re.sub(r"\s*}", "", opened(node, of_erasure))
    execute(node, "DROP TABLE draft")
    assert node.ask("PUT", table).status == 201
    node.ask("PUT", f"{table}/{key}", {"v": "unrelated"})
    for each in (*links, f"{PAGES}/tables/draft/{key}?block={seq}"):
        shown = opened(node, each)
        assert ('"former"' in shown, "unrelated" in shown) == (True, False), each
    assert "unrelated" not in opened(node, of_erasure)


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        ("sort=urgency", "2413"),
        ("sort=urgency&order=descending", "1423"),
        ("field=urgency&comparison=at+least&value=medium", "14"),
        ("field=urgency&comparison=at+most&value=%22medium%22", "24"),
        ("field=urgency&comparison=is&value=low", "2"),
    ],
)
def test_an_enum_has_the_order_of_its_labels(node, query, keys):
    assert "".join(re.findall('data-key="(.*?)"', opened(node, f"{PAGES}/tables/task?{query}"))) == keys


@pytest.mark.parametrize(
    "query",
    [
        "sort=took",
        "sort=host",
        "field=took&comparison=at+least&value=P3D",
        "field=took&comparison=at+most&value=P3D",
        "field=urgency&comparison=at+least&value=middle",
    ],
)
def test_an_order_that_the_stored_texts_lack_is_refused(node, query):
    for path in ("task", "task/csv"):
        assert node.ask("GET", f"{PAGES}/tables/{path}?{query}").status == 400


@pytest.mark.parametrize(
    ("query", "keys", "total"),
    [
        ("sort=state", "2134", "444"),
        ("field=state&value=open", "134", "333"),
        ("field=state&comparison=contains&value=pe", "134", "333"),
        ("field=state&comparison=has+a+value", "1234", "444"),
        ("field=credit&comparison=at+least&value=100", "1234", "444"),
    ],
)
def test_initial_values_are_filtered_sorted_and_summed(node, query, keys, total):
    page = opened(node, f"{PAGES}/tables/bill?{query}&total=credit")
    assert "".join(re.findall('data-key="(.*?)"', page)) == keys
    assert re.search(rf"\b{total}\b", page)
    assert opened(node, f"{PAGES}/tables/bill/csv?{query}").count("open") == 3


@pytest.mark.asyncio
async def test_spaces_in_a_value_are_shown(node):
    async with started_browser() as browser:
        watched = Watched(await browser.new_page(), node.url)
        await watched.open(f"{PAGES}/activity?table=task&key=1")
        assert '"a  b"' in await watched.page.inner_text(".changes")
        await watched.page.locator("a[href*='/blocks/']").first.click()
        assert '"a  b"' in await watched.page.locator(".preview").first.inner_text()
        await watched.open(f"{PAGES}/query")
        await watched.page.fill("#statement", "SELECT note FROM task WHERE id = 1")
        async with watched.page.expect_navigation():
            await watched.page.click("text=Run")
        assert '"a  b"' in await watched.page.inner_text("#result table")
