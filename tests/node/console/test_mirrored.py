"""The pages of a ledger that mirrors PostgreSQL, after an outage of its source."""

import csv
from datetime import UTC, datetime
from urllib.parse import urlencode

import pytest

from tests.node.console.browser import Watched, started_browser
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.source.mirrors import mirror, node  # noqa: F401

pytestmark = pytest.mark.system


@pytest.fixture
def outage(mirror):  # noqa: F811
    """The path of the ledger, the block of Ada's change, and a time between its commit and its record."""
    mirror.follow("--table", "t")
    claim = """SELECT pg_logical_emit_message(true, 'stele', '{"user": "ada"}');"""
    mirror.sql(claim + "UPDATE t SET v = 10 WHERE id = 1")  # noqa: S608
    during = datetime.now(UTC).isoformat()
    mirror.sql("UPDATE t SET v = 20 WHERE id = 1")
    mirror.follow()
    return f"/console/ledgers/{mirror.ledger.name}", mirror.history("1")[1].seq, during


@pytest.mark.asyncio
async def test_pages_lead_with_the_commit_and_the_claimed_user(outage, node):  # noqa: F811
    ledger, block, during = outage
    then = f"tables/t?{urlencode({'as_of': during, 'total': 'v'})}"
    async with started_browser() as browser:
        watched = Watched(await browser.new_page(viewport={"width": 375, "height": 800}), node.url)

        async def shown(path):
            await watched.open(f"{ledger}/{path}".rstrip("/"))
            assert {state for state, _ in await watched.badges()} <= {"proved"}, path
            assert await watched.page.evaluate("document.documentElement.scrollWidth") <= 375, path
            return await watched.page.inner_text("main")

        for path in ("activity?by=ada", f"blocks/{block}", "tables/t/documents/1", f"{then}&clock=source"):
            text = await shown(path)
            assert all(each in text for each in ("PostgreSQL's commit", "claimed user", "ada")), path
        assert await watched.page.inner_text(".total strong") == "15"
        assert await watched.page.locator("[role=alert]").count() == 0
        _, file = await watched.download("text=Download CSV")
        assert sum(int(row["v"]) for row in csv.DictReader(file.decode("utf-8-sig").splitlines())) == 15
        await shown(then)
        assert await watched.page.inner_text(".total strong") == "6"
        assert await watched.page.locator("[role=alert]").count() == 1
        await shown("")
        assert await watched.page.locator("#source .fine").count() == 1
        assert await watched.page.locator("#source dd a time").count() == 1
        assert watched.complaints == []
