"""Test vectors of receipts. `index.json` lists them; docs/reference/formats.md describes its members."""

import json
from pathlib import Path

FOLDER = Path(__file__).parent


def index():
    return json.loads((FOLDER / "index.json").read_text())
