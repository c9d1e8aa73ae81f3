"""Grants, the rate limit, and what the log key opens, without a node."""

from __future__ import annotations

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.access.node_requests import SCHEME, NodeRequests
from node.access.rate_limit import RateLimit
from node.access.roles import Grant, Permission, Principal


@pytest.mark.parametrize(
    ("grant", "permission", "ledger", "table", "may"),
    [
        (Grant("reader"), "read", "cars", "t", True),
        (Grant("reader"), "write", "cars", "t", False),
        (Grant("reader", "cars"), "read", "cars", "t", True),
        (Grant("reader", "cars"), "read", "boats", "t", False),
        (Grant("reader", "cars"), "read", None, None, False),
        (Grant("reader", "cars", "t"), "read", "cars", "t", True),
        (Grant("reader", "cars", "t"), "read", "cars", "u", False),
        (Grant("reader", "cars", "t"), "read", "cars", None, False),
        (Grant("reader", "cars", "t"), "verify", "cars", None, True),
        (Grant("reader", "cars", "t"), "verify", "cars", "u", False),
        (Grant("reader", "cars"), "read", "$system", "keys", True),
        (Grant("admin", "cars"), "write", "$system", "keys", False),
        (Grant("reader"), "read", "$access", "tokens", False),
        (Grant("auditor"), "audit", "$access", "tokens", True),
        (Grant("admin", "cars"), "grant", None, None, False),
        (Grant("admin"), "grant", None, None, True),
    ],
)
def test_what_a_grant_gives(
    grant: Grant, permission: Permission, ledger: str | None, table: str | None, may: bool
) -> None:
    assert Principal("somebody", (grant,)).may(permission, ledger, table) == may


def test_the_rate_limit_counts_each_principal() -> None:
    now_s = 100.0
    limit = RateLimit(10, lambda: now_s)
    assert [limit.take("a") for _ in range(12)] == [True] * 10 + [False] * 2
    assert limit.take("b")
    now_s += 0.25
    assert [limit.take("a") for _ in range(4)] == [True, True, False, False]
    now_s += 3600
    assert [limit.take("a") for _ in range(11)] == [True] * 10 + [False]


def test_the_log_key_authenticates_one_request() -> None:
    now_s, key = 1_000_000, Ed25519PrivateKey.generate()
    requests = NodeRequests(lambda: key, lambda: now_s * 1_000_000)
    header = requests.headers("PUT", "/a?b=c", "root")["Authorization"]
    scheme, _, credentials = header.partition(" ")
    assert scheme == SCHEME
    assert requests.principal("PUT", "/a?b=c", credentials) == "root"
    assert requests.principal("GET", "/a?b=c", credentials) is None
    assert requests.principal("PUT", "/a?b=d", credentials) is None
    assert requests.principal("PUT", "/a?b=c", credentials.replace("root", "stele")) is None
    for junk in ("", ":", "::", "root:99:", "root:²:ab", f"{credentials}é"):
        assert requests.principal("PUT", "/a?b=c", junk) is None
    now_s += 61
    assert requests.principal("PUT", "/a?b=c", credentials) is None
    now_s -= 61
    key = Ed25519PrivateKey.generate()
    assert requests.principal("PUT", "/a?b=c", credentials) is None


def test_a_log_key_in_a_file_sends_the_authorization_of_older_versions() -> None:
    key = Ed25519PrivateKey.from_private_bytes(bytes(32))
    requests = NodeRequests(lambda: key, lambda: 1_000_000)
    older = "root:1:0ed60fb89a5e5f5176fbe82fe751e3bf0e96c90412f5368695b0fb39a6962af9"
    assert requests.headers("GET", "/", "root")["Authorization"] == f"{SCHEME} {older}"
    assert requests.principal("GET", "/", older) == "root"
    assert requests.principal("GET", "/", "root:1:", 0.0, "0" * 64) is None


def test_without_the_log_key_nothing_is_authenticated() -> None:
    requests = NodeRequests(lambda: None)
    assert requests.headers("GET", "/", "stele") == {}
    assert requests.principal("GET", "/", "stele:0:") is None
