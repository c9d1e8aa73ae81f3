"""Known answers of other projects. Their files are outside the repository (CONTRIBUTING.md)."""

import base64
import json
import os
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.format.note import SigningKey
from tests.house.tree import ROOT

FOLDER = Path(os.environ.get("TEST_VECTORS") or ROOT.parent / "shared")
MARKER = FOLDER / "qldb-vectors.json"
"""Tells the folder of vectors from an unrelated folder of that name. .ci/run looks for the same file."""


def text_of(file):
    """The text of a file.

    Without the vectors, the calling test or module is skipped. If only this file is missing, it fails.
    """
    if not os.environ.get("TEST_VECTORS") and not os.path.isfile(MARKER):
        pytest.skip("needs other projects' test vectors (CONTRIBUTING.md)", allow_module_level=True)
    path = FOLDER / file
    if not path.exists():
        pytest.fail(f"{path} is missing: set TEST_VECTORS to the folder of test vectors", pytrace=False)
    return path.read_text(encoding="utf-8")


def load(name):
    """The content of a JSON file."""
    return json.loads(text_of(f"{name}.json"))


def cases(name, member):
    """Parameters from a file, for a module whose other tests run without that file."""
    try:
        return load(name)[member]
    except pytest.skip.Exception as missing:
        return _skipped(missing)


def lines(name):
    """As `cases`, from a file with one JSON value on each line."""
    try:
        return [json.loads(each) for each in text_of(f"{name}.jsonl").splitlines()]
    except pytest.skip.Exception as missing:
        return _skipped(missing)


def _skipped(missing):
    return [pytest.param({}, marks=pytest.mark.skip(reason=missing.msg), id="missing")]


def signing_key(skey: str) -> SigningKey:
    """Read golang's "PRIVATE+KEY+<name>+<id>+<base64 of 01 || seed>"."""
    _, _, name, key_id, encoded = skey.split("+", 4)
    key = SigningKey(name, Ed25519PrivateKey.from_private_bytes(base64.b64decode(encoded)[1:]))
    assert key.key_id.hex() == key_id
    return key
