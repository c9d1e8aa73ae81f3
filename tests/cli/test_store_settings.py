"""Slips in the settings of an object store get an error that names the remedy."""

import os
import ssl
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from threading import Thread

import obstore
import pytest
from obstore.exceptions import BaseError

from node.certificates import Validity, new_authority, new_member
from stele.common.object_store import explain, open_store
from tests.node.qldb.journals import use_account
from tests.writers.bucket import Bucket, Handler, serving

SECRET = "Hunter2"
PLACE = "s3://bucket/b"


@pytest.fixture(autouse=True)
def bucket(tmp_path, monkeypatch):
    with serving(tmp_path) as server:
        use_account(monkeypatch, server)
        yield server


def failure_of(url=PLACE):
    with pytest.raises(BaseError) as raised:
        list(obstore.list(open_store(url, retry_config={"max_retries": 0})))
    return explain(raised.value).text


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(
            ("AWS_ENDPOINT_URL", value)
            for value in (
                "",
                "localhost:9",
                "http://",
                "http://127.0.0.1:9 ",
                "http://127.0.0.1:9\r",
                '"http://127.0.0.1:9"',
                "http://127.0.0.1:99999",
                "http://127.0.0.256",
                "http://[::1",
                f"http://me:{SECRET}@127.0.0.1:port",
            )
        ),
        ("AWS_ENDPOINT_URL_S3", "localhost:9"),
        ("AWS_ACCESS_KEY_ID", f"{SECRET}\n"),
        ("AWS_SESSION_TOKEN", f"{SECRET}\r"),
        ("AWS_REGION", "us-east-1\n"),
    ],
)
def test_a_bad_variable_is_named_without_its_value(name, value, alone, monkeypatch):
    monkeypatch.setenv(name, value)
    done = alone("backup", "list", PLACE)
    assert (done.code, name in done.err, SECRET in done.err, done.err.count("\n")) == (1, True, False, 1)


@pytest.mark.parametrize(
    "command",
    [
        "backup create",
        "checkpoint save",
        "sink delta {} --once",
        "sink compare {}",
        "import qldb --ledger new",
    ],
)
def test_each_user_of_a_store_checks_its_settings(command, stele, ledger, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", "localhost:9")
    done = stele(*command.format(ledger).split(), PLACE)
    assert done.code in (1, 2)
    assert "AWS_ENDPOINT_URL" in done.err


@pytest.mark.parametrize(
    ("url", "name", "value"),
    [
        ("az://box", "AZURE_STORAGE_ENDPOINT", "localhost:9"),
        ("az://box", "AZURE_STORAGE_TOKEN", "token\n"),
        ("gs://box", "GOOGLE_BASE_URL", "localhost:9"),
    ],
)
def test_other_services_check_only_their_own_settings(url, name, value, monkeypatch):
    for service in ("AZURE_STORAGE_ENDPOINT", "GOOGLE_BASE_URL"):
        monkeypatch.setenv(service, "http://127.0.0.1:9")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", "account")
    monkeypatch.setenv(name, value)
    with pytest.raises(ValueError, match=name):
        open_store(url, skip_signature=True)
    open_store(PLACE)


def test_odd_settings_that_work_are_accepted(alone, monkeypatch, caplog):
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", os.environ["AWS_ENDPOINT_URL"].upper() + "/")
    monkeypatch.setenv("AWS_ENDPOINT_URL", "overridden")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "overridden\n")
    monkeypatch.setenv("AWS_REGION", "our cellar")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", f"{SECRET}\n")
    assert list(obstore.list(open_store(PLACE))) in ([], [[]])
    assert "AWS_SECRET_ACCESS_KEY" in caplog.text
    assert SECRET not in caplog.text


@pytest.mark.parametrize(
    "names", [("AWS_ENDPOINT", "AWS_ENDPOINT_URL"), ("AWS_ENDPOINT_URL", "AWS_ENDPOINT")]
)
def test_only_the_last_of_two_names_of_a_setting_counts(names, monkeypatch):
    (unused, used), url = names, os.environ["AWS_ENDPOINT_URL"]
    monkeypatch.delenv("AWS_ENDPOINT_URL")
    monkeypatch.setenv(unused, "")
    monkeypatch.setenv(used, url)
    assert list(obstore.list(open_store(PLACE))) in ([], [[]])
    monkeypatch.setenv(unused, url)
    monkeypatch.setenv(used, "")
    with pytest.raises(ValueError, match=f"{used} "):
        open_store(PLACE)


def test_an_error_omits_the_password_of_the_endpoint(monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://me:{SECRET}@127.0.0.1:9")
    assert SECRET not in failure_of()


def test_the_address_of_a_server_is_not_a_destination(alone):
    done = alone("backup", "list", os.environ["AWS_ENDPOINT_URL"] + "/bucket/b")
    assert (done.code, "AWS_ENDPOINT_URL" in done.err, "ALLOW_HTTP" in done.err) == (1, True, False)


@contextmanager
def serving_tls(folder, validity, host="127.0.0.1"):
    """Yield the URL of a bucket whose certificate comes from the authority in ca.pem."""
    authority = new_authority("company", Validity.days(1))
    own = new_member(authority, "company", "s3", validity)
    (folder / "ca.pem").write_bytes(authority.certificate_pem())
    (folder / "own.pem").write_bytes(own.certificate_pem() + own.key_pem())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "own.pem")
    with Bucket((host, 0), Handler) as server:
        server.folder, server.socket = folder, context.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"https://{host}:{server.server_port}"
        finally:
            server.shutdown()


def test_an_unknown_authority_is_named_with_its_remedy(tmp_path, monkeypatch):
    with serving_tls(tmp_path, Validity.days(1)) as url:
        monkeypatch.setenv("AWS_ENDPOINT_URL", url)
        assert "SSL_CERT_FILE" in failure_of()
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing.pem"))
        assert "SSL_CERT_FILE" in failure_of()
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        assert obstore.get(open_store("s3://bucket"), "ca.pem").bytes() == (tmp_path / "ca.pem").read_bytes()
        assert "AWS_ENDPOINT_URL" in failure_of(f"{url}/bucket")


@pytest.mark.parametrize(("host", "days", "cause"), [("127.0.0.1", -1, "expired"), ("127.0.0.2", 1, "host")])
def test_other_faults_of_a_certificate_are_named(host, days, cause, tmp_path, monkeypatch):
    now = datetime.now(UTC)
    with serving_tls(tmp_path, Validity(now - timedelta(days=2), now + timedelta(days=days)), host) as url:
        monkeypatch.setenv("AWS_ENDPOINT_URL", url)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        text = failure_of()
    assert ("certificate" in text, cause in text, "SSL_CERT_FILE" in text) == (True, True, False)
