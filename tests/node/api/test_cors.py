"""Pages of the sites in cors_origins may call the API, and nothing else."""

from dataclasses import replace

import pytest

from node.config import ConfigInvalid
from tests.node.guarded import Guarded

SITE = "https://app.example"
ALLOWED = "Access-Control-Allow-Origin"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    settings = {"access_control": True, "cors_origins": ("https://App.example:443/",)}
    served = Guarded(tmp_path_factory.mktemp("node"), settings).start()
    assert served.send(served.admin, "PUT", "/v1/ledgers/shop").status == 201
    yield served
    served.stop()


def test_a_preflight_needs_no_token_and_the_request_does(node):
    asked = node.send(None, "OPTIONS", "/v1/ledgers/shop/tables/t", Origin=SITE)
    assert (asked.status, asked.headers[ALLOWED]) == (204, SITE)
    assert "Authorization" in asked.headers["Access-Control-Allow-Headers"]
    assert "Access-Control-Allow-Credentials" not in asked.headers
    for token, status in ((None, 401), (node.admin, 201)):
        response = node.send(token, "PUT", "/v1/ledgers/shop/tables/t", Origin=SITE)
        assert (response.status, response.headers[ALLOWED]) == (status, SITE)


def test_a_streamed_response_can_be_read(node):
    headers = {"Origin": SITE, "Accept": "application/x-ndjson"}
    response = node.send(node.admin, "POST", "/v1/ledgers/shop/query", {"statement": "SELECT 1"}, **headers)
    assert (response.status, response.headers[ALLOWED]) == (200, SITE)


def test_caches_keep_a_response_without_an_origin_apart(node):
    headers = node.send(node.admin, "GET", "/v1/ledgers/shop").headers
    assert (headers["Vary"], headers.get(ALLOWED)) == ("Origin", None)


@pytest.mark.parametrize(
    ("origin", "path"),
    [
        ("http://app.example", "/v1/ledgers"),
        (f"{SITE}.evil.example", "/v1/ledgers"),
        (f"{SITE}:8443", "/v1/ledgers"),
        ("null", "/v1/ledgers"),
        (SITE, "/console/"),
        (SITE, "/"),
    ],
)
def test_other_sites_and_the_console_stay_closed(node, origin, path):
    for method in ("OPTIONS", "GET", "POST"):
        response = node.send(node.admin, method, path, Origin=origin)
        assert (response.status, response.headers.get(ALLOWED)) == (403, None)


@pytest.mark.parametrize("origin", ["*", "https://*.example", "app.example", f"{SITE}/page", "null", ""])
def test_a_setting_that_names_no_site_is_refused(node, origin):
    with pytest.raises(ConfigInvalid, match="cors_origins"):
        replace(node.config, cors_origins=(origin,))
