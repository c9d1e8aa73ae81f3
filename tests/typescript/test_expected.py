"""A verified write in TypeScript expects the documents that a node stores."""

import json
from contextlib import suppress
from itertools import product

import msgspec
import pytest

from stele.format.canonical import canonicalize
from stele.rules.conversion import stored_payload
from stele.rules.declaration import Declaration, Field
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.updates import Change, updated
from tests.typescript.package import NAME, run

pytestmark = pytest.mark.system

FIELDS = [
    Field("DECIMAL", "x", precision=38, scale=2),
    Field("DECIMAL", "x", precision=9, scale=0),
    Field("DECIMAL", "x", precision=38, scale=20, subtype="numeric"),
    Field("INT", "x"),
    Field("FLOAT", "x"),
    Field("TIMESTAMP", "x"),
    Field("STRING", "other"),
]
NUMBERS = [0, 1, -7, 0.1, 1.5, 1e-7, "0.00", "-0", "0e5", "1.50", "+.5", "5.", "007", "1e2", "1.50E1", "1e21"]
TIMES = ["2026-03-29t09:00:00z", "2026-01-01 00:30:00.1200000+23:59", "0001-01-01T00:00:00-00:00"]

SCRIPT = f"""
    import {{ readFileSync }} from "node:fs";
    import {{ storedForm, updated }} from "./node_modules/{NAME}/dist/client/expected.js";
    const cases = JSON.parse(readFileSync(process.argv[1]));
    const expected = ([table, data, change]) => storedForm(updated(data, change), table);
    console.log(JSON.stringify(cases.map(expected)));"""


def accepted_writes():
    for field, value in product(FIELDS, [*NUMBERS, *TIMES, None]):
        declaration = Declaration(fields=(field,))
        table, check = msgspec.to_builtins(declaration), rules_of(declaration).check_payload
        payload = stored_payload(declaration, canonicalize({"x": value}))
        try:
            stored = check(payload)
        except ConstraintViolated:
            continue
        yield (table, {"x": value}, {}), json.loads(payload)
        for amount in NUMBERS:
            with suppress(ConstraintViolated):
                check(after := updated(declaration, payload, Change(add=((("x",), amount),))))
                yield (table, stored, {"add": {"x": amount}}), json.loads(after)


def test_conversions_and_sums_are_those_of_python(installed, tmp_path):
    cases, stored = zip(*accepted_writes(), strict=True)
    (tmp_path / "cases.json").write_text(json.dumps(cases))
    found = json.loads(
        run("node", "--input-type=module", "-e", SCRIPT, tmp_path / "cases.json", cwd=installed)
    )
    assert len(cases) > 500
    assert [each for each in zip(cases, found, stored, strict=True) if each[1] != each[2]] == []
