"""Bounds of Amazon QLDB's formats. Names end in their unit."""

from __future__ import annotations

from typing import Final

ION_DEPTH_MAX: Final = 128
"""Levels of nested containers and annotated values."""

ANNOTATIONS_MAX: Final = 50
"""Annotations of one value. The C writers refuse more, and the Python reader takes quadratic time."""

VAR_UINT_SIZE_BYTES_MAX: Final = 9
"""Bytes of a length or a symbol id in binary Ion: 63 bits."""

FRACTION_DIGITS_MAX: Final = 9
"""The most fractional digits of a timestamp's seconds. amazon.ion's C extension corrupts longer ones."""

NUMBER_DIGITS_MAX: Final = 4_300
"""Digits of an integer, or of a decimal's coefficient. Python does not convert longer ones."""

EXPONENT_MAX: Final = 999_999_999
"""Greatest exponent of a decimal, and with a minus sign the least."""
