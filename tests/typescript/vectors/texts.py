"""JSON texts, whose canonical forms must be equal in both languages."""

import random

from tests.typescript.vectors.judge import REFUSED, VALID, Vector


def vectors():
    draw = random.Random(1)
    numbers = [
        draw.uniform(1, 9) * 10.0**exponent for exponent in range(-320, 308) if not 15 <= exponent <= 20
    ]
    valid = [
        str(numbers),
        "[-0, -0.0, 0e9, 1.0, 1.50, 100E-2, 0.000001, 1e-7, 1e21, 5e-324, -9007199254740991]",
        r'{"\\": "\":", "a": {"a": [{"a": 1}, {"a": 1}]}, "": "\u0000\u007f\u2028\/\ud83d\ude00"}',
        '{"\uffff": 1, "😀": 2, "10": 3, "9": 4, "__proto__": null}',
        "[" * 64 + "]" * 64,
    ]
    refused = [
        "",
        "\ufeff{}",
        "{} {}",
        "[1,]",
        "NaN",
        "1e999",
        "1e-400",
        "1e20",
        "9007199254740992",
        "99999999999999.99",
        "0.10000000000000000001",
        r'"\ud800"',
        r'{"\udc00": 1}',
        '{"a": {}, "a": {}}',
        '{"__proto__": 1, "__proto__": 1}',
        "[" * 65 + "]" * 65,
    ]
    for expected, texts in ((VALID, valid), (REFUSED, refused)):
        yield from (Vector(f"JSON {text[:70]!r}", expected, "json", {"text": text}) for text in texts)
