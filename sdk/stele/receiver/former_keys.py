"""Derive a log record's key together with the keys under which it may already be stored.

A record that is sent again must not be stored twice, or return after its erasure. It had another key if the
receiver had no secret then, or if release 0.4.0 read its time differently. Each list begins with today's
value. `writing` makes the other keys conditions of the write.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from stele.receiver.records import (
    TIME_FIELDS,
    KeyRules,
    field_of,
    key_prefix,
    plain_digest,
    time_of,
)


def digests(rules: KeyRules, content: bytes) -> list[str]:
    """The hash for a new key, and then the hash that a receiver without a secret has used."""
    current = rules.digest(content)
    return [current] if rules.secret is None else [current, plain_digest(content)]


def keys_by_content(rules: KeyRules, content: bytes, *times: datetime | None) -> list[str]:
    """Derive a record's key, and then its former keys, from its content and the readings of its time.

    Used for records that contain an id: only then does equal content imply a duplicate.
    """
    prefixes = dict.fromkeys(map(key_prefix, times))
    return [prefix + digest for digest in digests(rules, content) for prefix in prefixes]


def former_time(rules: KeyRules, fields: Mapping[str, object]) -> datetime | None:
    """A record's time as release 0.4.0 reads it, which takes only one --time-field and no --time-zone."""
    for path in TIME_FIELDS if rules.time_fields == TIME_FIELDS else rules.time_fields[:1]:
        if time := time_of(field_of(fields, path)):
            return time
    return None
