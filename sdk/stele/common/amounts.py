"""Split an amount as banks write it, such as ($1,076.00) or 4,50 EUR DR, into its parts. Pure."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

# ISO 4217, with some withdrawn codes. Other words, such as MIO or PCS, may change what a number means.
_CODES = (
    "AED AFN ALL AMD ANG AOA ARS AUD AWG AZN BAM BBD BDT BGN BHD BIF BMD BND BOB BRL BSD BTN BWP BYN BZD CAD "
    "CDF CHF CLF CLP CNY COP CRC CUP CVE CZK DEM DJF DKK DOP DZD EGP ERN ETB EUR FJD FKP GBP GEL GHS GIP GMD "
    "GNF GTQ GYD HKD HNL HRK HTG HUF IDR ILS INR IQD IRR ISK JMD JOD JPY KES KGS KHR KMF KPW KRW KWD KYD KZT "
    "LAK LBP LKR LRD LSL LYD MAD MDL MGA MKD MMK MNT MOP MRU MUR MVR MWK MXN MYR MZN NAD NGN NIO NOK NPR NZD "
    "OMR PAB PEN PGK PHP PKR PLN PYG QAR RON RSD RUB RWF SAR SBD SCR SDG SEK SGD SHP SLE SOS SRD SSP STN SVC "
    "SYP SZL THB TJS TMT TND TOP TRY TTD TWD TZS UAH UGX USD UYU UZS VED VES VND VUV WST XAF XAG XAU XCD XCG "
    "XOF XPF YER ZAR ZMW ZWG"
)
_LOCAL_NAMES = (
    "$ A$ AU$ C$ CA$ HK$ MX$ NT$ NZ$ R$ S$ CN¥ JP¥ BTC CNH FR SFR FT KČ KR KSH LEI R RM RMB RP RS TL ZŁ "
    "ГРН ЛВ РУБ 円 元 원"
)
_CURRENCIES = {name: name for name in f"{_CODES} {_LOCAL_NAMES}".split()} | {
    "€": "EUR",
    "EURO": "EUR",
    "£": "GBP",
    "₹": "INR",
    "US$": "USD",
}
_SIGNS = {"+": "+", "(": "-"} | dict.fromkeys("-−–—‐‑‒﹣－", "-")
_SIDES = {"CR": "CR", "DR": "-", "DB": "-"}
_ZERO_LENGTH_MAX = 40
_FULL_WIDTH = str.maketrans("０１２３４５６７８９．，", "0123456789.,")

# The point in Rs.500 is no decimal mark. The dash in 20.- is no sign, so digits end with a digit.
_parts = re.compile(
    r"([^0-9]{0,16}?)((?<![^\W\d])[.,][0-9]{1,2}|[0-9](?:[0-9.,'’\s]{0,100}[0-9])?)([^0-9]{0,16})"
).fullmatch
# The accounting format writes zero as a dash, beside a currency or padded like the digits of other rows.
_zero_parts = re.compile(r"\s*([^0-9]{0,8}?)\s*[-−–—‐‑‒﹣－](\s*)([^0-9\s]{0,8})\s*").fullmatch
_tokens = re.compile(r"[^\W\d]+(?:[$¥]|\.)?|[^\s\u200e\u200f\u202a-\u202e]").findall
is_ambiguous = re.compile(r"[+-]?[1-9][0-9]{0,2}[.,][0-9]{3}").fullmatch
_THOUSANDS = {
    mark: re.compile(
        rf"[+-]?[1-9](?:[0-9]{{0,2}}(?:[{other}'’\s][0-9]{{3}})+"
        rf"|[0-9]?(?:[{lakh}\s][0-9]{{2}})+[{lakh}\s][0-9]{{3}})"  # India writes 12,34,567.
    ).fullmatch
    for mark, other, lakh in ((".", ",", ","), (",", ".", ""), (None, "", ""))
}


class Amount(NamedTuple):
    """An amount of money as text, split into digits, sign and currency."""

    digits: str
    """The digits, with their decimal mark and thousands separators."""
    sign: str
    """+, -, CR or empty. A debit is negative."""
    currency: str


def amount_of(cell: str) -> Amount | None:
    """Parse a cell with digits, at most one sign and one currency, or an accounting zero; else None."""
    found = _parts((cell if cell.isascii() else cell.translate(_FULL_WIDTH)).strip())
    if found is None:
        return _zero_of(cell)
    meaning = _sign_and_currency(found[1], found[3])
    return meaning and Amount(found[2], *meaning)


def _zero_of(cell: str) -> Amount | None:
    found = _zero_parts(cell) if len(cell) <= _ZERO_LENGTH_MAX else None
    meaning = found and any(found.groups()) and _sign_and_currency(found[1], found[3])
    return Amount("0", *meaning) if meaning and not meaning[0] else None


def with_point(text: str, decimal_mark: str | None) -> str:
    """Normalize a number's separators, as in "1.234,5" to "1234.5". Returns "" for a misplaced point."""
    whole, *fraction = text.split(decimal_mark or ".")
    if _THOUSANDS[decimal_mark](whole):
        whole = re.sub("[^0-9+-]", "", whole)
    return "" if "." in whole else ".".join([whole, *fraction])


def currency_of(text: str) -> str:
    """The currency that a text such as € or usd names, or the empty text."""
    meaning = _sign_and_currency(text, "")
    return meaning[1] if meaning else ""


@lru_cache(maxsize=1_024)
def _sign_and_currency(before: str, after: str) -> tuple[str, str] | None:
    leading, trailing = _tokens(before.upper()), _tokens(after.upper())
    if "(" in trailing or ("(" in leading) != (")" in trailing):
        return None
    if ")" in trailing:
        trailing.remove(")")
    signs, currencies = [], []
    for token in leading + trailing:
        word = token.removesuffix(".")
        if word in _SIGNS:
            signs.append(_SIGNS[word])
        elif word in _SIDES and token in trailing:
            signs.append(_SIDES[word])
        elif word in _CURRENCIES or (
            len(word) == 1 and word not in "¢￠" and unicodedata.category(word) == "Sc"
        ):
            currencies.append(_CURRENCIES.get(word, word))
        else:
            return None
    if len(currencies) == 2 and "$" in currencies:  # As in $20.00 CAD.
        currencies.remove("$")
    if len(signs) > 1 or len(set(currencies)) > 1:
        return None
    return "".join(signs), "".join(currencies[:1])


class Notation(NamedTuple):
    """A column's currency, and whether it marks credits with CR. All its amounts must agree."""

    currency: str = ""
    has_credits: bool = False

    def including(self, amounts: Iterable[Amount]) -> Notation:
        """Return a copy that also records the currency of `amounts`, and whether any is marked CR (credit).

        The first currency seen is kept.
        """
        currency, has_credits = self
        for each in amounts:
            currency, has_credits = currency or each.currency, has_credits or each.sign == "CR"
        return Notation(currency, has_credits)

    def check(self, amount: Amount) -> None:
        """Raise ValueError if the amount does not fit this notation. The message continues "the cell …"."""
        if amount.currency not in ("", self.currency):
            raise ValueError(
                f"is in {amount.currency}, and earlier amounts are in {self.currency or 'no currency'}; put "
                "the currency into a column of its own"
            )
        # Card statements mark only refunds. Reading both as positive would add them to the charges.
        if self.has_credits and not amount.sign and re.search("[1-9]", amount.digits):
            raise ValueError("has no sign, whereas other amounts have CR; add DR or a sign")
