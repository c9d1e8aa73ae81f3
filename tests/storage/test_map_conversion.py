"""The rows that a conversion to format 16 writes. tests/releases/test_conversion.py converts whole stores."""

from __future__ import annotations

import hashlib
import random
from contextlib import closing
from pathlib import Path

from stele.format.state_map import ROW_SIZE_BYTES
from storage.database.engine import Engine
from storage.statemap.nodes import NodeCache
from storage.statemap.state_map import StateMap


def test_the_keys_and_rows_of_format_16_do_not_change(tmp_path: Path) -> None:
    """The shared prefixes give short pages, full pages, and the long keys below level 31."""
    rng = random.Random(1)
    rows = [bytes(shared) + rng.randbytes(ROW_SIZE_BYTES - shared) for shared in (0, 2, 3, 9) * 100]
    with closing(Engine(tmp_path / "db")) as engine:
        built = StateMap(engine, 1, NodeCache(0))
        built.stage(rows)
        sealed = built.seal()
    digest = hashlib.sha256(b"".join(sealed.keys + sealed.rows)).hexdigest()
    assert digest == "7131b33f50aaa588bbb512096e4cc10928f1ff268da17f1939d73141ce6c7ca9"
