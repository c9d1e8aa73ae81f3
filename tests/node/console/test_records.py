"""Retention and holds, authors, CSV files and attachments, as each role gets them."""

import csv
import http.client
import io
from hashlib import sha256
from urllib.parse import urlencode

import pytest

from node.console.own_api import OwnApi
from tests.node.guarded import Guarded

API = "/v1/ledgers/clinic/tables"
PAGES = "/console/ledgers/clinic/tables"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for method, path, body in (
        ("PUT", "/v1/ledgers/clinic", None),
        ("PUT", f"{API}/people", {"fields": ["fee DECIMAL(20,2)"]}),
        ("PUT", f"{API}/people/documents/ada", {"fee": "-123456789012345678.10", "note": '=1+1,"x"\n'}),
        ("PUT", f"{API}/people/documents/@ben", {"+tags": ["a", 1], "note": ""}),
        ("PUT", f"{API}/people/retention", {"keep_days": 30}),
        ("POST", f"{API}/people/holds", {"prefix": "a", "reason": "case 17"}),
        ("PUT", f"{API}/files", None),
    ):
        assert served.send(served.admin, method, path, body).status < 300
    yield served
    served.stop()


def get(node, path, token=None):
    return node.ask("GET", path, None, {"Cookie": f"stele-token={token or node.admin}"})


def query(node, statement):
    form = urlencode({"statement": statement, "csv": "yes"}).encode()
    headers = {"Cookie": f"stele-token={node.admin}", "Origin": node.url}
    return node.ask("POST", "/console/ledgers/clinic/query", form, headers)


def cells(answer):
    assert answer.headers["Content-Disposition"].startswith("attachment")
    return list(csv.reader(io.StringIO(answer.body.decode("utf-8-sig"), newline="")))


def attach(node, key, content):
    path = f"{API}/files/documents/{key}"
    file = {"name": "a.svg", "media_type": "image/svg+xml", "size_bytes": len(content)}
    file["sha256"] = sha256(content).hexdigest()
    upload = node.send(node.admin, "POST", f"{path}/uploads", file).json
    size = upload["chunk_size_bytes"]
    for number in upload["missing"]:
        chunk = content[number * size :][:size]
        assert node.send(node.admin, "PUT", f"{path}/uploads/{upload['id']}/{number}", chunk).status == 204
    done = node.send(node.admin, "POST", f"{path}/attachments", {"uploads": [upload["id"]], "data": {}})
    return f"{PAGES}/files/documents/{key}/attachments/{done.json['attachments'][0]['id']}"


def test_a_document_shows_only_the_holds_that_cover_it(node):
    for path, is_held in (("", True), ("/documents/ada", True), ("/documents/@ben", False)):
        page = get(node, f"{PAGES}/people{path}").body
        assert (b"30 days" in page, b"case 17" in page) == (True, is_held), path
    assert b"No retention or hold" in get(node, f"{PAGES}/files").body


def test_an_auditor_sees_holds_but_no_documents_and_a_writer_neither(node):
    for role, sees_holds in (("auditor", True), ("writer", False)):
        token = node.token(role, role, ledger="clinic")
        page = get(node, f"{PAGES}/people", token)
        assert (page.status, b"case 17" in page.body, b"1+1" in page.body) == (403, sees_holds, False)
        for path in (
            "people/csv",
            "people/documents/ada/history",
            f"files/documents/k/attachments/{'0' * 32}",
        ):
            assert get(node, f"{PAGES}/{path}", token).status == 403


def test_a_table_as_csv_is_exact_and_has_no_formulas(node):
    header, *rows = cells(get(node, f"{PAGES}/people/csv"))
    assert header == ["_key", "_version", "_written_at", "'+tags", "note", "fee"]
    assert [row[:2] + row[3:] for row in rows] == [
        ["'@ben", "0", '["a",1]', "", ""],
        ["ada", "0", "", '\'=1+1,"x"\n', "-123456789012345678.10"],
    ]
    assert [row[0] for row in cells(get(node, f"{PAGES}/people/csv?prefix=a"))] == ["_key", "ada"]
    assert len(cells(get(node, f"{PAGES}/people/csv?block=1"))) == 1


def test_a_csv_file_has_all_pages_as_of_one_block(node, monkeypatch):
    monkeypatch.setattr("node.limits.PAGE_LIMIT_MAX", 1)
    get_body, asked = OwnApi.get_body, []

    async def noted(api, call, *path, **query):
        asked.extend([query["as_of_seq"]] if "as_of_seq" in query else [])
        return await get_body(api, call, *path, **query)

    monkeypatch.setattr(OwnApi, "get_body", noted)
    assert len(cells(get(node, f"{PAGES}/people/csv"))) == 3
    assert (asked[0], len(set(asked[1:])), None in asked[1:]) == (None, 1, False)


def test_a_csv_file_beyond_a_limit_is_refused_instead_of_cut(node, monkeypatch):
    monkeypatch.setattr("node.console.csv_files.CONSOLE_CSV_COLUMNS_MAX", 1)
    refused = get(node, f"{PAGES}/people/csv")
    assert (refused.status, "Content-Disposition" in refused.headers) == (422, False)


def test_a_query_as_csv(node):
    found = query(node, "SELECT note, fee - 1 AS less FROM people WHERE fee < 0")
    assert cells(found) == [["note", "less"], ['\'=1+1,"x"\n', "-123456789012345679.10"]]
    assert cells(query(node, "SELECT VALUE 7 FROM people")) == [["_1"], ["7"], ["7"]]
    assert b"was not run" in query(node, "DELETE FROM people").body
    assert len(cells(get(node, f"{PAGES}/people/csv"))) == 3


@pytest.mark.parametrize("size_bytes", [0, 1_200_000])
def test_an_attachment_is_a_download_whatever_its_type(node, size_bytes):
    content = (b"<svg/>" * size_bytes)[:size_bytes]
    path = attach(node, f"k{size_bytes}", content)
    files, _, history = get(node, path.partition("/attachments")[0]).body.decode().partition('id="history"')
    assert (path in files, path in history) == (True, True)
    found = get(node, path)
    assert (found.body, found.headers["Content-Type"]) == (content, "application/octet-stream")
    assert found.headers["Content-Disposition"].startswith("attachment;")
    assert "sandbox" in found.headers["Content-Security-Policy"]


def test_the_download_of_a_damaged_attachment_breaks_off(node, monkeypatch):
    path, stream = attach(node, "damaged", b"x" * 600_000), OwnApi.stream

    async def damaged(*arguments):
        async for part in stream(*arguments):
            yield b"y" + part[1:]

    monkeypatch.setattr(OwnApi, "stream", damaged)
    with pytest.raises((ConnectionError, http.client.IncompleteRead)):
        get(node, path)
