"""Signatures of botocore, which signs as every SDK of Amazon does."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from multidict import CIMultiDict, CIMultiDictProxy

from node.access.aws_signature import is_signed, parse_signature

SECRET = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
BODY = b'{"StartSession":{"LedgerName":"cars"}}'


def signed(method: str, target: str, **changed: str) -> dict[str, str]:
    request = AWSRequest(
        method,
        f"http://127.0.0.1:7400{target}",
        {"X-Amz-Target": "QLDBSession.SendCommand", "X-Note": "  two   blanks ", "X_Trace.Id": "1"},
        BODY,
    )
    SigV4Auth(Credentials("0123456789abcdef", SECRET), "qldb", "eu-central-2").add_auth(request)
    return {**dict(request.headers.items()), "Host": "127.0.0.1:7400", **changed}


def holds(
    headers: dict[str, str],
    method: str = "POST",
    target: str = "/",
    body: bytes = BODY,
    secret: str = SECRET,
    later_s: float = 0,
) -> bool:
    signature = parse_signature(headers["Authorization"])
    assert signature is not None
    assert signature.key_id == "0123456789abcdef"
    given = CIMultiDictProxy(CIMultiDict(headers))
    return is_signed(signature, secret, method, target, given, body, time.time() + later_s)


@pytest.mark.parametrize(
    ("method", "target"),
    [
        ("POST", "/"),
        ("GET", "/ledgers?a-b=2&a=1&a1&a=0"),
        ("GET", "/ledgers?next_token=a%2Fb&max_results=5"),
        ("DELETE", "/tags/arn%3Aaws%3Aqldb%3Aeu-central-2%3A1%3Aledger%2Fcars?tagKeys=b&tagKeys=a%20c"),
    ],
)
def test_a_signature_holds(method: str, target: str) -> None:
    assert holds(signed(method, target), method, target)


@pytest.mark.parametrize(
    "broken",
    [
        lambda: holds(signed("POST", "/"), body=BODY + b" "),
        lambda: holds(signed("POST", "/"), target="/ledgers"),
        lambda: holds(signed("POST", "/"), method="PUT"),
        lambda: holds(signed("POST", "/"), secret=SECRET.lower()),
        lambda: holds(signed("POST", "/", **{"Host": "elsewhere"})),
        lambda: holds(signed("POST", "/"), later_s=301),
        lambda: holds(signed("POST", "/"), later_s=-301),
        lambda: holds(signed("POST", "/", **{"X-Amz-Date": "now"})),
    ],
)
def test_a_changed_request_is_refused(broken: Callable[[], bool]) -> None:
    assert not broken()


def test_what_is_no_signature_for_qldb() -> None:
    authorization = signed("POST", "/")["Authorization"]
    for text in ("Bearer x", "", authorization.replace("/qldb/", "/s3/"), authorization[:-1]):
        assert parse_signature(text) is None
