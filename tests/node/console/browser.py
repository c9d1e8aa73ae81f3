"""A real browser for tests: Debian's Chromium, driven by Playwright.

It is the build without a user interface, which needs half the processor time for a page.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from playwright.async_api import Browser, Page

# Without them it looks for its maker's hosts.
_OPTIONS = (
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)


@asynccontextmanager
async def started_browser() -> AsyncIterator[Browser]:
    """Skips the test where there is no Chromium."""
    # Imported here, because it would take each worker of a test run a second.
    from playwright.async_api import async_playwright

    program = shutil.which("chromium-headless-shell")
    if program is None:
        pytest.skip("needs Chromium: apt-get install chromium-headless-shell")
    async with async_playwright() as playwright:
        # Chromium does not start as root with its sandbox.
        browser = await playwright.chromium.launch(
            executable_path=program, chromium_sandbox=os.geteuid() != 0, args=_OPTIONS
        )
        try:
            yield browser
        finally:
            await browser.close()


class Watched:
    """A page, and what its browser complained of."""

    def __init__(self, page: Page, url: str) -> None:
        self.page = page
        self.complaints: list[str] = []
        self._url = url
        page.on("console", lambda message: self._note(message.type, message.text))
        page.on("pageerror", lambda error: self.complaints.append(str(error)))
        page.on("requestfailed", lambda request: self._note_failed(request.url, request.failure))

    def _note(self, kind: str, text: str) -> None:
        if kind in ("error", "warning"):
            self.complaints.append(text)

    def _note_failed(self, url: str, why: str | None) -> None:
        if why != "net::ERR_ABORTED":  # The reader went on to another page.
            self.complaints.append(f"{url}: {why}")

    async def open(self, path: str) -> None:
        await self.page.goto(self._url + path)

    async def badges(self, within: str = "main") -> list[tuple[str, str]]:
        """State and text of each badge, once all are decided."""
        await self.page.wait_for_selector('.badge[data-state="checking"]', state="detached")
        found = await self.page.query_selector_all(f"{within} .badge")
        return [
            (str(await each.get_attribute("data-state")), str(await each.text_content())) for each in found
        ]

    async def download(self, selector: str) -> tuple[str, bytes]:
        """The name and the bytes of the file that a click saves."""
        async with self.page.expect_download() as started:
            await self.page.click(selector)
        saved = await started.value
        return saved.suggested_filename, (await saved.path()).read_bytes()
