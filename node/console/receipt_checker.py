"""One HTML file that checks a receipt against a policy, without a server or an account."""

from __future__ import annotations

import re
from base64 import b64encode
from hashlib import sha256
from importlib.resources import files

FILE_NAME = "check-receipt.html"

_SCRIPTS = ("elements.js", "csv.js", "receipt-report.js", "receipt-form.js")
_IMPORT_OR_EXPORT = re.compile(r"^(?:import [^;]*;|export )", re.MULTILINE)


def checker_html() -> bytes:
    """Build the offline receipt checker: one HTML file with the console's verifier and styles inlined."""
    # A page from a file cannot import modules. The block keeps its names apart from the verifier's.
    page = _IMPORT_OR_EXPORT.sub("", "\n".join(_read("assets", each) for each in _SCRIPTS))
    script = f"{_read('assets', 'verify.js')}{{\n{page}}}\n"
    style = _read("assets", "console.css") + _read("assets", "answers.css")
    parts = {"script": script, "style": style, "script_hash": _hash(script), "style_hash": _hash(style)}
    return _read("templates", FILE_NAME).format_map(parts).encode()


def _read(folder: str, name: str) -> str:
    return (files("node.console") / folder / name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    return f"sha256-{b64encode(sha256(text.encode()).digest()).decode()}"
