"""A server for PutRecords of Kinesis and PutObject of S3 that can fail on demand."""

import base64
import hashlib
import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from stele.qldb.ion import read_binary
from tests.s3 import S3Server


class Aws(ThreadingHTTPServer):
    """`failure` is the status and code of all responses. `throttles` refuses every second record."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.account = S3Server(f"http://127.0.0.1:{self.server_port}")
        self.reset()

    def reset(self):
        self.failure, self.throttles, self.accepts = None, False, lambda path: True
        self.refused, self.data, self.objects, self.headers = [], [], {}, {}

    def payloads(self, kind):
        records = [read_binary(each) for data in self.data for each in _deaggregated(data)]
        return [each["payload"] for each in records if each["recordType"] == kind]


@contextmanager
def serving():
    with Aws() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def _deaggregated(data):
    if not data.startswith(b"\xf3\x89\x9a\xc2"):
        return [data]
    assert hashlib.md5(data[4:-16], usedforsecurity=False).digest() == data[-16:]
    return [content for record in _third_fields(data[4:-16]) for content in _third_fields(record)]


def _third_fields(message):
    return [each.data for each in UnknownFieldSet(Empty.FromString(message)) if each.field_number == 3]


class _Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        if (body := self._admitted("s3")) is not None:
            self.server.objects[unquote(self.path)] = body
            self.server.headers = self.headers
            self._respond(200, {})

    def do_POST(self):
        if (body := self._admitted("kinesis")) is None:
            return
        results = []
        for index, each in enumerate(json.loads(body)["Records"]):
            if self.server.throttles and index % 2:
                results.append({"ErrorCode": "ProvisionedThroughputExceededException"})
            else:
                self.server.data.append(base64.b64decode(each["Data"]))
                results.append({"SequenceNumber": "1", "ShardId": "shardId-0"})
        self._respond(200, {"Records": results})

    def _admitted(self, service):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        failure = self.server.failure if self.server.accepts(self.path) else (503, "ServiceUnavailable")
        if not self._is_signed(service, body):
            failure = 403, "InvalidSignatureException"
        if failure is None:
            return body
        self.server.refused.append(self.path)
        return self._respond(failure[0], {"__type": failure[1]})

    def _is_signed(self, service, body):
        account = self.server.account
        given = dict(each.strip().split("=") for each in self.headers["Authorization"].split(","))
        headers = {name: self.headers[name] for name in given["SignedHeaders"].split(";")}
        request = AWSRequest(self.command, account.url + self.path, headers, body)
        request.context["timestamp"] = self.headers["X-Amz-Date"]
        signer = S3SigV4Auth(Credentials(account.key_id, account.secret), service, account.region)
        text = signer.string_to_sign(request, signer.canonical_request(request))
        return signer.signature(text, request) == given["Signature"]

    def _respond(self, status, document):
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("ETag", '"1"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
