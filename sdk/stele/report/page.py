"""Render a report as one printable HTML file."""

from __future__ import annotations

from jinja2 import Environment, PackageLoader, StrictUndefined

from stele.format.visible import make_visible
from stele.format.wording import plural
from stele.report.changes import named_blocks
from stele.report.findings import Report
from stele.rules.system import ATTACHMENTS_TABLE, CONTEXTS_TABLE

_pages = Environment(
    loader=PackageLoader("stele.report", ""),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)


def page(report: Report, check: str = "") -> str:
    """Render a report as HTML. `check` is the command that verifies the report's signature, if any."""
    return make_visible(_pages.get_template("page.html").render(report=report, check=check))


def _moment(text: str) -> str:
    """A time for people, in UTC: only the date at midnight, otherwise to the minute."""
    day, _, time = text.partition("T")
    return day if time.startswith("00:00:00") else f"{day} {time[:5]} UTC"


def _second(text: str) -> str:
    """A time to the second."""
    return text[:19].replace("T", " ")


def _duration(seconds: int) -> str:
    """A duration in its largest unit, rounded up."""
    for size, unit in ((86_400, "day"), (3_600, "hour"), (60, "minute")):
        if seconds > size:
            return f"{-(-seconds // size)} {unit}s"
    return plural(seconds, "second")


def _folded(command: str) -> str:
    """A command with each option on a line of its own, so that it can be copied from paper or PDF."""
    return command.replace(" --", " \\\n  --")


_pages.globals["system_contents"] = {CONTEXTS_TABLE: "contexts", ATTACHMENTS_TABLE: "parts of attachments"}
_pages.filters |= {
    "moment": _moment,
    "second": _second,
    "duration": _duration,
    "folded": _folded,
    "named_blocks": named_blocks,
}
