"""Indexes store the results of lower() and upper(), so no version of Python may change them."""

from hashlib import sha256

from stele.rules.letter_case import lower, upper


def test_cases_are_those_of_unicode_14():
    text = "".join(chr(each) for each in range(0x20000) if not 0xD800 <= each < 0xE000)
    assert sha256((lower(text) + upper(text)).encode()).hexdigest() == (
        "e10d6a6cf17ba0f7f05f051036f222922f96d6d3c5ccb2a2aa50ca25b95fdb5f"
    )
