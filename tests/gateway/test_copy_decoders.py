"""Any bytes, in any split, give the same rows or the same refusal."""

import time
from random import Random

import pytest

from stele.gateway import binary, limits
from stele.gateway.catalogue import Column
from stele.gateway.copy.decoding import BinaryDecoder, TextDecoder
from stele.gateway.copy.encoding import Encoder
from stele.gateway.copy.statement import parse
from stele.gateway.errors import Refusal
from tests.gateway import copy_judge

NAMES = ["a", "b"]
_CHARACTERS = '\\\\\\..\r\n\n\t\t,,""\'|aN01x é😀'
_BINARY_VALUES = {
    "numeric": "-10.50",
    "_int4": "{1,NULL}",
    "timestamptz": "2026-01-31 10:30:00+00",
    "date": "2026-01-31",
    "jsonb": "{}",
    "text": "é",
    "float4": "0.5",
    "bool": "t",
    "bytea": "\\x00",
}


def decoded(options, pieces, types=("text", "text")):
    """The rows with their lines, and then the refusal."""
    decoder = BinaryDecoder(NAMES, types) if options.format == "binary" else TextDecoder(options, NAMES)
    found = []
    try:
        for piece in [*pieces, None]:
            found.extend((decoder.line, row) for row in decoder.feed(piece or b"", is_last=piece is None))
    except Refusal as refusal:
        return found, (refusal.sqlstate, str(refusal), decoder.line, decoder.column, decoder.values)
    return found, None


def encoded(options, rows, types=("text", "text")):
    encoder = Encoder(options, tuple(map(Column, NAMES, types, map(binary.OIDS.get, types))))
    messages, content = encoder.begin() + b"".join(map(encoder.row, rows)) + encoder.end(), b""
    while messages:
        end = 1 + int.from_bytes(messages[1:5])
        content, messages = content + messages[5:end] * (messages[:1] == b"d"), messages[end:]
    return content


@pytest.mark.system
@pytest.mark.parametrize("count", [1_500, pytest.param(300_000, marks=pytest.mark.slow)])
def test_the_split_of_any_input_does_not_matter(count, monkeypatch):
    monkeypatch.setattr(limits, "COPY_ROW_SIZE_BYTES_MAX", 48)
    outcomes = set()
    for seed in range(count):
        random = Random(seed)
        _, outwards, inwards = copy_judge.options(random, NAMES)
        try:
            writing, options = (
                parse(f"COPY t {each}", 0).options
                for each in (f"TO STDOUT {outwards}", f"FROM STDIN {inwards}")
            )
        except Refusal:
            continue
        types = random.choices([*_BINARY_VALUES], k=2)
        texts = [None, *["".join(random.choices(_CHARACTERS, k=random.randrange(14))) for _ in range(5)]]
        rows = [random.choices(texts, k=2) for _ in range(3)]
        if options.format == "binary":
            rows = [[*map(_BINARY_VALUES.get, types)]] * 2
        content = encoded(writing, rows, types)
        if random.random() < 0.2:
            content = "".join(random.choices(_CHARACTERS, k=random.randrange(70))).encode()
        for _ in range(random.randrange(4)):
            at = random.randint(0, len(content))
            flipped = content[:at] + random.randbytes(1) + content[at + 1 :]
            content = random.choice([flipped, copy_judge.mutated(random, content)])
        whole = decoded(options, [content], types)
        for pieces in (copy_judge.split(random, content), [bytes([each]) for each in content]):
            assert decoded(options, pieces, types) == whole, (seed, inwards, content)
        outcomes.add(whole[1] and whole[1][0])
    assert outcomes >= {None, "22P04", "22021", "22P03", "54000"}


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "head", "unit"),
    [
        ("", b"", b"\\\\"),
        ("", b"", b"\\\t"),
        ("CSV", b"", b'""'),
        ("CSV", b'"', b"\r\n"),
        ("CSV ESCAPE '\\'", b'"', b'\\"'),
        ("BINARY", b"PGCOPY\n\xff\r\n" + bytes(9) + b"\0\2\0\x30\0\0", b"xx"),
    ],
)
def test_a_long_row_takes_linear_time(options, head, unit):
    def duration_s(units, piece_size_bytes):
        content = head + unit * units
        pieces = [content[at : at + piece_size_bytes] for at in range(0, len(content), piece_size_bytes)]
        began_s = time.process_time()
        decoded(parse(f"COPY t FROM STDIN {options}", 0).options, pieces)
        return time.process_time() - began_s

    for piece_size_bytes in (3, 1 << 20):
        assert duration_s(32_000, piece_size_bytes) < 64 * duration_s(2_000, piece_size_bytes) + 0.02


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("2026-01-03 12:00:00-05", "2026-01-03 17:00:00+00"),
        ("10000-01-01 00:59:00+01", "9999-12-31 23:59:00+00"),
        ("0001-12-31 19:03:58-04:56:02 BC", "0001-01-01 00:00:00+00"),
    ],
)
def test_a_binary_instant_does_not_depend_on_the_zone(text, utc):
    assert binary.decode("timestamptz", binary.encoder("timestamptz")(text)) == utc
