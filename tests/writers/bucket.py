"""A small S3 server on loopback, whose objects are the files of a folder."""

import re
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

from tests.s3 import S3Server


class Handler(BaseHTTPRequestHandler):
    @property
    def file(self):
        return self.server.folder / unquote(urlsplit(self.path).path).removeprefix("/bucket").lstrip("/")

    def answer(self, status, body=b"", content_range=None):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Last-Modified", self.date_time_string())
        self.send_header("ETag", '"1"')
        if content_range:
            self.send_header("Content-Range", content_range)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self):
        if query := dict(parse_qsl(urlsplit(self.path).query)):
            return self.answer(
                200, f"<ListBucketResult>{''.join(self.listed(query))}</ListBucketResult>".encode()
            )
        if not self.file.is_file():
            return self.answer(404)
        content = self.file.read_bytes()
        if wanted := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", "")):
            first, last = map(int, wanted.groups())
            return self.answer(206, content[first : last + 1], f"bytes {first}-{last}/{len(content)}")
        return self.answer(200, content)

    def do_HEAD(self):
        self.do_GET()

    def listed(self, query):
        top = self.server.folder
        for each in sorted((top / query.get("prefix", "")).glob("*" if "delimiter" in query else "**/*")):
            if each.is_file() and (key := str(each.relative_to(top))) > query.get("start-after", ""):
                yield f"<Contents><Key>{key}</Key><Size>{each.stat().st_size}</Size>"
                yield "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"

    def do_PUT(self):
        content = self.rfile.read(int(self.headers["Content-Length"]))
        if self.server.is_full:
            return self.answer(403, b"<Error><Code>QuotaExceeded</Code></Error>")
        if "If-None-Match" in self.headers and not self.server.has_conditions:
            return self.answer(501, b"<Error><Code>NotImplemented</Code></Error>")
        if "If-None-Match" in self.headers and self.file.exists():
            return self.answer(412)
        self.file.parent.mkdir(parents=True, exist_ok=True)
        self.file.write_bytes(content)
        return self.answer(200)

    def do_POST(self):
        keys = re.findall("<Key>(.*?)</Key>", self.rfile.read(int(self.headers["Content-Length"])).decode())
        for key in keys:
            (self.server.folder / key).unlink(missing_ok=True)
        deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
        self.answer(200, f"<DeleteResult>{deleted}</DeleteResult>".encode())

    def log_message(self, *_):
        pass


class Bucket(HTTPServer):
    request_queue_size = 64
    is_full = False
    has_conditions = True


@contextmanager
def serving(folder):
    """Serve s3://bucket to the clients that have the server's `environment`."""
    with Bucket(("127.0.0.1", 0), Handler) as server:
        server.folder = folder
        server.environment = S3Server(f"http://127.0.0.1:{server.server_port}").environment
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()
