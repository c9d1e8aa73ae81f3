"""Recognise the labels of totals and the closing remarks of a report. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from enum import IntEnum
from functools import lru_cache

from stele.common.amounts import currency_of
from stele.load.cells import EMPTY_TEXT, is_value

_TOTALS = (
    "total|totals|totale|totales|totali|totais|totaux|totaal|totalt|sum|summe|summa|suma|soma|somme|somma|"
    "gesamt|insgesamt|ergebnis|razem|ogółem|celkem|součet|spolu|ukupno|skupaj|összesen|yhteensä|i alt|toplam|"
    "jumlah|tổng|итого|итог|всего|разом|всього|общо|σύνολο|المجموع|الإجمالي|कुल"
)
_BALANCES = "balance|saldo|solde|kontostand|saldovortrag|brought forward|carried forward|übertrag"
_UNSPACED = "合計|合计|小計|小计|総計|總計|总计|汇总|集計|합계|소계|총계|รวม"
_QUALIFIERS = (
    "grand|sub|sous|zwischen|general|général|geral|genel|closing|ending|final|end|eind|schluss|neuer|nouveau|"
    "amount|betrag|debits?|credits?|as|of|at|on|for|am|vom|au|per"
)
_STEMS = [
    word
    for words in [f"{_TOTALS}|{_BALANCES}|{_UNSPACED}".split("|")]
    for word in words
    if not any(other in word for other in words if other != word)
]
# The second part matches in compounds, such as Subtotal and Monatssumme.
_split = re.compile(
    rf"((?<![^\W\d])(?:{_TOTALS}|{_BALANCES})(?!\w)|(?:totaa?l|summ[ea]|saldo|ergebnis)\b|\bgesamt|{_UNSPACED})"
).split
_words = re.compile(r"[^\W\d]+").findall
_name = re.compile(rf"(?<![^\W\d])(?!(?:{_QUALIFIERS})\b)[^\W\d]+").findall
_without_asides = re.compile(r"\([0-9][^()]*\)").sub  # As in Total (2 items).
_marks_note = re.compile(r"^\W|: |:$").search
_LABEL_LENGTH_MAX = 80


class Label(IntEnum):
    """How likely a cell's text is the label of a report's total row."""

    NONE = 0
    NAME = 1
    """Resembles the label of a total, but is probably data: "Total Energies", "Balance transfer"."""
    LIKELY = 2
    """Probably a total, such as "Account Total" or "Balance"."""
    PLAIN = 3
    """Clearly a total: "Total", "Closing balance", or "Rent Total" or "Total Rent" below records of Rent."""


def label_of(cell: str, above: Collection[str] = ()) -> Label:
    """Rate how much a cell suggests a total. `above` are the cells of the record above."""
    label, name = _parsed(cell) if len(cell) <= _LABEL_LENGTH_MAX else (Label.NONE, [])
    is_group = name and any(name == _name(each.lower()) for each in above)
    return Label.PLAIN if is_group else label


@lru_cache(maxsize=4_096)
def _parsed(cell: str) -> tuple[Label, list[str]]:
    """Return (how likely the cell labels a total row, the group totalled: ["rent"] for "Rent Total")."""
    parts = _split(cell.lower())
    if len(parts) == 1:
        return Label.NONE, []
    rest, is_balance = _without_asides("", " ".join(parts[::2])), parts[1] in _BALANCES.split("|")
    name = _name(rest)
    if not all(map(currency_of, name)):
        return Label.NAME if name[-1] in _name(parts[-1]) else Label.LIKELY, [] if is_balance else name
    return Label.LIKELY if is_balance and not _words(rest) else Label.PLAIN, []


def names_total(cell: str, above: Collection[str], least: Label) -> bool:
    """Whether a cell labels a total row, with confidence `least` or more. "Payment of balance" does not."""
    label, group = _parsed(cell)
    is_text = label < Label.PLAIN and not group and cell.lower().strip(":") not in _BALANCES.split("|")
    return label_of(cell, above) >= least and not is_text


def may_be_name(cell: str, above: Collection[str]) -> bool:
    """Whether a label may also be a payee or a product, as "Total" may, but "Grand Total" may not."""
    return label_of(cell, above) < Label.PLAIN or not any(_split(cell.lower())[::2])


def maybe_labelled(rows: Sequence[Sequence[str]]) -> set[int]:
    """The indexes of the rows that may have a label such as "Total". A cheap filter before `label_of`."""
    texts = list(map(str.lower, map("\n".join, rows)))
    stems = filter("\n".join(texts).__contains__, _STEMS)
    return {index for stem in stems for index, text in enumerate(texts) if stem in text}


def remarks_among(
    rows: Sequence[Sequence[str]], width: int, totals: Collection[int], summed: Collection[int]
) -> list[int]:
    """Return the indexes of a report's footer rows, last row first.

    The footer begins at a trailing row that is clearly not data, or at a total row (whose indexes are in
    `totals`). It includes the notes below that row.
    """
    notes: list[int] = []
    count, has_record = 0, False
    for index in reversed(range(1, len(rows))):
        row, is_apart = rows[index], not rows[index - 1]
        cells = [cell.strip() for cell in row if cell.strip() and cell != EMPTY_TEXT]
        if not cells:
            continue
        texts = [cell for place, cell in enumerate(row) if place not in summed and not label_of(cell)]
        has_amount = any(is_value(row[place]) for place in summed if place < len(row))
        if has_amount and any(map(str.isalnum, "".join(texts))) and index not in totals:
            break  # The row has a date, an id or a text of its own.
        first, best = label_of(cells[0]), max(map(label_of, cells))
        is_phrase = " " in cells[0] and not is_value(cells[0])
        is_text = is_phrase and width > 1 and len(cells) == 1
        is_label = first is Label.PLAIN or (first is Label.LIKELY and "" in row[:width])
        is_note = is_text or (best is Label.PLAIN and len(cells) < width) or index in totals
        if len(row) > width and is_phrase and all(cell.startswith(" ") for cell in row[1:]):
            is_remark = True
        elif len(row) < width:  # It may also be a damaged record.
            is_remark = is_text or best > Label.NAME or bool((best or is_apart) and not is_value(cells[0]))
        elif is_note or is_label:
            is_remark = is_apart and (is_text or is_label)
            has_record = has_record or not is_note
        else:
            break
        notes.append(index)
        if is_remark or (index in totals and not has_record):
            count = len(notes)
    return notes[:count]


def may_be_cut_record(row: Sequence[str], above: Sequence[str]) -> bool:
    """Whether a suspected footer row may be a record that has only its name, as in the row above."""
    text = row[0].strip()
    has_name_above = bool(above) and not any(map(str.isdigit, above[0]))
    return has_name_above and text.replace(" ", "").isalpha() and not label_of(text)


def is_like_records(row: Sequence[str], records: Sequence[Sequence[str]]) -> bool:
    """Whether a suspected footer row may be data: its first cell resembles the first cells of `records`."""
    names = [each[0] for each in records if each and " " in each[0] and not is_value(each[0])]
    text = row[0].strip()
    return 0 < len(text) <= 2 * max(map(len, names), default=0) and not (_marks_note(text) or label_of(text))
