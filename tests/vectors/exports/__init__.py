"""Test vectors of exports. `index.json` lists them; docs/reference/export-format.md describes its members."""

import json
from pathlib import Path

FOLDER = Path(__file__).parent


def index():
    return json.loads((FOLDER / "index.json").read_text())
