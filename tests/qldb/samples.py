"""Ion values of every type, with the bytes that Ion Hash 1.0 prescribes for them."""

SERIALIZED = {
    "null": "0b 0f 0e",
    "null.struct": "0b df 0e",
    "true": "0b 11 0e",
    "0": "0b 20 0e",
    "300": "0b 20 012c 0e",
    "-14": "0b 30 0c0e 0e",  # 0b, 0c and 0e are escaped.
    "2.5e0": "0b 40 4004000000000000 0e",
    "9.50": "0b 50 c2 03b6 0e",
    "-0.07": "0b 50 c2 87 0e",
    "2031-05-06T07:08+01:00": "0b 60 bc 0fef 85 86 86 88 0e",
    "fee": "0b 70 666565 0e",
    '"é"': "0b 80 c3a9 0e",
    '{{"ok"}}': "0b 90 6f6b 0e",
    "{{/wA=}}": "0b a0 ff00 0e",
    "[7, []]": "0b b0 0b20070e 0bb00e 0e",
    "(x 7)": "0b c0 0b70780e 0b20070e 0e",
    "{}": "0b d0 0e",
    "eur::7": "0b e0 0b706575720e 0b20070e 0e",
}

CASES = [{"ion": text} for text in SERIALIZED]
"""In the form of the published cases."""
