"""Outgoing HTTP clients and install advice each come from one function."""

import re
import tomllib

from stele.common.extras import install_advice
from tests.house.tree import ROOT, relative, repository_files

PRODUCT = ("node/", "sdk/stele/", "storage/", "consensus/")
CLIENT = re.compile(
    r"\bClientSession\(|\bClientSession as\b|\baiohttp\.request\(|\bHTTPS?Connection\b"
    r"|\burlopen\b|\bbuild_opener\b|^\s*(import|from) (httpx|requests|urllib3)\b",
    re.MULTILINE,
)
TO_STELE = {
    "node/api/edge/forward.py": 1,
    "node/console/own_api.py": 1,
    "node/demo/cluster.py": 2,
    "node/own_node.py": 1,
    "sdk/stele/cli/tamper_checks.py": 2,
    "sdk/stele/client/transport/connections.py": 1,
}
"""The number of clients that connect to nodes, and so must not take HTTPS_PROXY."""


def matches(pattern):
    """By product file, the matches of a pattern."""
    files = [each for each in repository_files(".py", ".html") if relative(each).startswith(PRODUCT)]
    return {
        relative(each): found for each in files if (found := re.findall(pattern, each.read_text("utf-8")))
    }


def test_only_service_session_creates_clients_for_outside_services():
    allowed = TO_STELE | {"sdk/stele/client/transport/proxies.py": 1}
    assert [name for name, found in matches(CLIENT).items() if len(found) > allowed.get(name, 0)] == []


def test_only_install_advice_says_how_to_install():
    assert list(matches(r"pip3? install|stele-\w+\[|\./sdk\b|install the extra")) == [
        "sdk/stele/common/extras.py"
    ]


def test_advice_names_extras_that_exist():
    assert install_advice("xlsx").endswith("pip install './sdk[xlsx]'")
    assert install_advice("tracing", of_server=True).endswith("pip install ./sdk '.[tracing]'")
    for found in matches(r"""install_advice\(["'](\w+)["'](, of_server)?""").values():
        for extra, of_server in found:
            manifest = ROOT / ("pyproject.toml" if of_server else "sdk/pyproject.toml")
            assert extra in tomllib.loads(manifest.read_text())["project"]["optional-dependencies"]
