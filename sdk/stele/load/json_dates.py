"""Read dates such as 14.03.2026 in the declared fields of JSON records, as in the cells of a table. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from stele.load.dates import DateFormat, DateReadings
from stele.rules.declaration import Declaration


def date_forms(
    file: str, documents: Iterable[Mapping[str, Any]], declaration: Declaration, given: DateFormat | None
) -> dict[str, DateFormat]:
    """The form of each field of dates or times that is not in ISO 8601. Raises InputError."""
    readings = {
        each.name: DateReadings() for each in declaration.fields if each.type in ("DATE", "TIMESTAMP")
    }
    if given is not None:
        return dict.fromkeys(readings, given)
    for document in documents if readings else ():
        for name, reading in readings.items():
            if isinstance(text := document.get(name), str):
                reading.add([text], {text})
    return {name: form for name, reading in readings.items() if (form := reading.form(file, name))}


def with_iso_dates(document: dict[str, Any], forms: Mapping[str, DateFormat]) -> dict[str, Any]:
    """Convert the texts that have their field's form. The declaration judges all other values."""
    return document | {
        name: form.iso_text(text)
        for name, form in forms.items()
        if isinstance(text := document.get(name), str) and form.has_form(text)
    }
