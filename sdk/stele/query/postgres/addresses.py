"""PostgreSQL's inet and cidr. A value is the text that PostgreSQL prints."""

from __future__ import annotations

import re
from ipaddress import ip_interface

from stele.query.postgres.sqlstates import invalid_text, unsupported_value
from stele.rules.column_types import address_text

_is_rare = re.compile(r"(?:.*[./])?0[\dx].*|\d+(?:\.\d+){0,2}\.?(?:/\d+)?|.*\.", re.ASCII).fullmatch
"""Matches leading zeros and abbreviations, some of which PostgreSQL accepts."""


def read(name: str, text: str) -> str:
    if (found := address_text(name, text)) is not None:
        return found
    if _is_rare(text[:80]):
        raise unsupported_value(f'the address "{text:.80}", which is not like 10.0.0.0/8,')
    raise invalid_text(name, text)


def host(value: str) -> str:
    return value.partition("/")[0]


def mask_length(value: str) -> int:
    return ip_interface(value).network.prefixlen


def with_netmask(value: str) -> str:
    return f"{host(value)}/{mask_length(value)}"


def network(value: str) -> str:
    return read("cidr", str(ip_interface(value).network))


def order_key(value: str) -> str:
    """A text that sorts by family, network, length of the mask, and address."""
    found = ip_interface(value)
    return f"{found.version}{int(found.network[0]):032x}{found.network.prefixlen:03}{int(found):032x}"


def is_within(may_be_equal: bool, inner: str, outer: str) -> bool:
    first, second = ip_interface(inner).network, ip_interface(outer).network
    return first[0] in second and first.prefixlen + may_be_equal > second.prefixlen
