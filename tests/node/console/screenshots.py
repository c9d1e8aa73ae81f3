"""Pictures of the console's pages, to look at after a change: on a desktop, in the dark, and on a phone.

`make run` in one terminal, and in another:

    python -m tests.node.console.screenshots http://127.0.0.1:7400 FOLDER
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Any

from node.demo import sample
from tests.node.console.browser import Watched, started_browser

_LEDGER = f"/console/ledgers/{sample.LEDGER}"
_TABLE = f"{_LEDGER}/tables/{sample.TABLE}"
PAGES = {
    "cluster": "/console/cluster",
    "ledgers": "/console/ledgers",
    "ledger": _LEDGER,
    "table": _TABLE,
    "sorted": f"{_LEDGER}/tables/sales?sort=price&order=descending&total=price",
    "activity": f"{_LEDGER}/activity?table={sample.TABLE}",
    "document": f"{_TABLE}/documents/{sample.FIRST_VIN}",
    "blocks": f"{_LEDGER}/blocks",
    "block": f"{_LEDGER}/blocks/5",
    "query": f"{_LEDGER}/query",
    "keys": "/console/trust",
    "approvals": f"{_LEDGER}/approvals",
    "passkey": "/console/passkey",
}
_DESKTOP = {"width": 1280, "height": 800}
_SCREENS: dict[str, dict[str, Any]] = {
    "desktop": {"viewport": _DESKTOP},
    "dark": {"viewport": _DESKTOP, "color_scheme": "dark"},
    "phone": {"viewport": {"width": 375, "height": 800}, "is_mobile": True},
}


async def take(url: str, folder: Path, pages: dict[str, str] = PAGES) -> list[str]:
    """Write a PNG file for each page and screen; what the browser complained of."""
    complaints: list[str] = []
    async with started_browser() as browser:
        for screen, options in _SCREENS.items():
            context = await browser.new_context(**options)
            for name, path in pages.items():
                watched = Watched(await context.new_page(), url)
                await watched.open(path)
                await watched.badges()
                if name in ("document", "block"):
                    await watched.page.click(".badge summary")
                await watched.page.screenshot(path=folder / f"{name}-{screen}.png")
                width = await watched.page.evaluate("document.documentElement.scrollWidth")
                if width > options["viewport"]["width"]:
                    watched.complaints.append("the page scrolls sideways")
                complaints += [f"{name}, {screen}: {each}" for each in watched.complaints]
                await watched.page.close()
    return complaints


if __name__ == "__main__":
    print("\n".join(asyncio.run(take(sys.argv[1], Path(sys.argv[2])))))
