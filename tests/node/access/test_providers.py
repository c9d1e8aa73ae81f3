"""Tokens in the shapes of vendors, with the settings of docs/operate/sign-in.md, and outgoing proxies."""

import asyncio
import re
import ssl
import tomllib
from contextlib import suppress
from urllib.parse import urlsplit

import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.access.claims import TokenRefused
from node.access.people import People
from node.access.provider import Provider as ProviderClient
from node.config import Config
from node.problems import Problem
from tests.house.tree import ROOT
from tests.node.provider import AUDIENCE, MANY_GROUPS, Provider

PAGE = (ROOT / "docs/operate/sign-in.md").read_text()
NO_ADDRESS = {"email": None, "email_verified": None}
COGNITO = {"aud": None, "token_use": "access", "client_id": "CLIENT_ID", **NO_ADDRESS}
ENTRA = {"aud": "CLIENT_ID", "oid": "0a", "ver": "2.0", "email_verified": None}
KEYCLOAK = {"aud": ["stele", "account"], "resource_access": {"stele.example.com": {"roles": ["a"]}}}
KEYCLOAK_PROGRAM = KEYCLOAK | {"email": None, "email_verified": False}
"""Keycloak calls the address of a service account unverified, although the account has no address."""
BY_ADDRESS = {"oidc_name_claim": "email", "oidc_program_claim": "sub"}


@pytest.fixture(scope="module")
def provider():
    with Provider() as running:
        yield running


def people_of(folder, settings):
    config = Config(
        node_id="n", data_dir=folder, log_key_file=folder, insecure=True, access_control=True, **settings
    )
    client = ProviderClient(config)
    return People(config, client, Ed25519PrivateKey.generate, lambda: 10**15), client


@pytest.mark.parametrize(
    ("vendor", "changed", "claims", "expected"),
    [
        ("Amazon Cognito", {}, COGNITO | {"cognito:groups": ["a"]}, ("1", ["a"])),
        ("Amazon Cognito", {}, {"aud": "CLIENT_ID", "token_use": "id"}, ("1", [])),
        ("Amazon Cognito", {}, COGNITO | {"client_id": "other"}, "another audience"),
        ("Amazon Cognito", {}, COGNITO | {"aud": "other"}, "another audience"),
        ("Amazon Cognito", {}, COGNITO | {"token_use": None}, "needs the claims"),
        ("Microsoft Entra ID", {}, ENTRA | {"groups": MANY_GROUPS}, ("0a", MANY_GROUPS)),
        ("Microsoft Entra ID", {}, ENTRA | {"_claim_names": {"groups": "src1"}}, ("0a", "overage")),
        ("Microsoft Entra ID", {}, ENTRA | {"hasgroups": True}, ("0a", "overage")),
        ("Microsoft Entra ID", {"oidc_groups_claim": "roles"}, ENTRA | {"hasgroups": True}, ("0a", [])),
        ("Microsoft Entra ID", {}, ENTRA | {"iss": "https://version-1.invalid/"}, "another issuer"),
        (
            "Okta",
            {},
            {"aud": "api://default", "cid": "0oa", "groups": ["Everyone"], **NO_ADDRESS},
            ("1", ["Everyone"]),
        ),
        ("Keycloak", {}, KEYCLOAK | {"groups": ["/staff"]}, ("1", ["/staff"])),
        ("Keycloak", {}, {"aud": "account"}, "another audience"),
        (
            "Keycloak",
            {"oidc_groups_claim": 'resource_access."stele.example.com".roles'},
            KEYCLOAK,
            ("1", ["a"]),
        ),
        (
            "Keycloak",
            {"oidc_groups_claim": "https://a.test/g"},
            KEYCLOAK | {"https://a.test/g": "a"},
            ("1", ["a"]),
        ),
        ("Keycloak", {"oidc_groups_claim": ""}, KEYCLOAK | {"groups": ["a"]}, ("1", [])),
        ("Keycloak", {"oidc_name_claim": "email"}, KEYCLOAK_PROGRAM, "needs the claim 'email'"),
        ("Keycloak", BY_ADDRESS, KEYCLOAK_PROGRAM, ("1", [])),
        ("Keycloak", BY_ADDRESS, KEYCLOAK, ("ada@example.com", [])),
        ("Keycloak", BY_ADDRESS, KEYCLOAK | {"email_verified": False}, "not verified"),
        ("Keycloak", BY_ADDRESS, KEYCLOAK_PROGRAM | {"sub": "ada@example.com"}, "does not say"),
    ],
    ids=lambda each: str(each)[:20],
)
def test_tokens_in_the_shapes_of_vendors(tmp_path, provider, vendor, changed, claims, expected):
    settings = tomllib.loads(re.search(f"### {vendor}\n.*?```toml\n(.*?)```", PAGE, re.DOTALL)[1]) | changed
    del settings["oidc_client_secret_file"]
    people, client = people_of(tmp_path, settings)  # The client does not run, so it connects to nothing.
    client.keys = tuple(provider.keys)
    token = provider.token(**{"iss": settings["oidc_issuer"], **claims})
    if isinstance(expected, str):
        with pytest.raises(TokenRefused, match=expected):
            people.verify_known(token)
        return
    person, (name, groups) = people.verify_known(token), expected
    assert person.name == f"user:{name}"
    if groups == "overage":
        assert (person.groups, groups in person.warning) == ((), True)
    else:
        assert (list(person.groups), person.warning) == ([f"group:{each}" for each in groups], None)


async def _copy(reader, writer):
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
    writer.close()


@pytest.mark.parametrize("password", ["right", "wrong"])
async def test_the_provider_is_reached_through_the_proxy(tmp_path, monkeypatch, password):
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("login.invalid").configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")

    async def tunnel(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        if head.startswith(b"CONNECT login.invalid:443 ") and b"Basic YW5uOnJpZ2h0" in head:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await asyncio.gather(_copy(reader, far_writer), _copy(far_reader, writer))
        else:
            writer.write(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")
            writer.close()

    with Provider(context) as provider:
        port, provider.url = urlsplit(provider.url).port, "https://login.invalid"
        settings = {
            "oidc_issuer": provider.url,
            "oidc_audiences": (AUDIENCE,),
            "oidc_ca_file": tmp_path / "ca.pem",
        }
        people, client = people_of(tmp_path, settings)
        async with await asyncio.start_server(tunnel, "127.0.0.1") as proxy, asyncio.TaskGroup() as tasks:
            monkeypatch.setenv(
                "https_proxy", f"http://ann:{password}@127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
            )
            monkeypatch.setenv("no_proxy", "other.invalid")
            running = tasks.create_task(client.run())
            if password == "right":
                assert (await people.verify(provider.token())).name == "user:1"
            else:
                with pytest.raises(Problem):
                    await people.verify(provider.token())
                (alarm,) = client.alarms()
                assert ("407" in alarm, password in alarm) == (True, False)
            running.cancel()
