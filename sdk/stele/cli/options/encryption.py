"""The options --recipient and --identity."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter

RecipientTexts = Annotated[
    tuple[str, ...],
    Parameter(
        negative="",
        allow_leading_hyphen=True,  # A usage error would quote a private key in PEM.
        help="Encrypt with age for this public key (age1… or SSH). May be repeated; each can decrypt.",
    ),
]
IdentityFiles = Annotated[
    tuple[str, ...],
    Parameter(
        negative="",
        allow_leading_hyphen=True,
        help="A file with secret keys to decrypt with, from age-keygen or ssh-keygen. May be repeated.",
    ),
]
