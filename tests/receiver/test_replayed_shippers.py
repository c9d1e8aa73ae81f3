"""The requests of Vector and Fluent Bit with a backlog. Neither program runs here.

The requests follow Vector's src/sinks/http/config.rs and src/sinks/util/batch.rs, and Fluent Bit's
plugins/out_http/http.c.
"""

import base64
import http.client
import json
import struct
from contextlib import closing

import pytest

from tests.receiver.running import running_receiver
from tests.waiting import HANG_S

pytestmark = pytest.mark.system

TIME, TIME_S = "2023-11-14T22:13:20", 1_700_000_000
VECTOR_BATCH_SIZE_BYTES = 10_000_000


@pytest.fixture(scope="module")
def cluster(start_for_module):
    return start_for_module(access_control=True)


@pytest.fixture
def receiver(cluster, tmp_path):
    with running_receiver(cluster, tmp_path) as running:
        yield running


def compact(value):
    return json.dumps(value, separators=(",", ":")).encode()


def status_of(receiver, method, body, headers):
    with closing(http.client.HTTPConnection("127.0.0.1", receiver.port, timeout=HANG_S)) as connection:
        connection.request(method, "/", body, headers)
        return connection.getresponse().status


def post_as_fluent_bit(receiver, body, content_type):
    password = base64.b64encode(f"stele:{receiver.token}".encode()).decode()
    headers = {"Authorization": f"Basic {password}", "Content-Type": content_type, "User-Agent": "Fluent-Bit"}
    assert status_of(receiver, "POST", body, headers) == 200


def vector_event(number):
    """A line that the source `file` has read."""
    return {
        "file": "/var/log/shop/audit.log",
        "host": "shop-1",
        "message": f"{number:06} ".ljust(200, "x"),
        "source_type": "file",
        "timestamp": f"{TIME}.{number:06}123Z",
    }


@pytest.mark.extended
def test_vectors_full_batch_is_stored(receiver):
    count = VECTOR_BATCH_SIZE_BYTES // len(compact(vector_event(0)))
    events = [vector_event(number) for number in range(count)]
    headers = {"Authorization": f"Bearer {receiver.token}"}
    assert status_of(receiver, "HEAD", None, headers) == 200
    assert status_of(receiver, "POST", compact(events), headers | {"Content-Type": "application/json"}) == 200
    stored = receiver.stored()
    assert list(stored.values()) == events
    assert all(key.startswith(TIME) for key in stored)


def test_fluent_bits_full_chunk_and_its_other_json_formats_are_stored(receiver):
    events = [{"date": TIME_S + 0.25, "log": f"{number:06} ".ljust(65, "x")} for number in range(24_200)]
    chunk, stream, lines = events[:-200], events[-200:-100], events[-100:]
    post_as_fluent_bit(receiver, compact(chunk), "application/json")
    post_as_fluent_bit(receiver, b"".join(map(compact, stream)), "application/json")
    post_as_fluent_bit(receiver, b"".join(compact(event) + b"\n" for event in lines), "application/x-ndjson")
    stored = receiver.stored()
    assert sorted(stored.values(), key=lambda event: event["log"]) == events
    assert all(key.startswith(f"{TIME}.25") for key in stored)


def test_the_messagepack_of_an_older_fluent_bit_is_kept_whole(receiver):
    # Each record is [time, {"log": "hello"}]. The bytes of the times include CR and LF.
    times = (struct.pack(">II", TIME_S + number, 0x0D0A0A20) for number in range(20))
    body = b"".join(b"\x92\xd7\x00" + time + b"\x81\xa3log\xa5hello" for time in times)
    post_as_fluent_bit(receiver, body, "application/msgpack")
    (document,) = receiver.stored().values()
    assert base64.b64decode(document["_raw_base64"]) == body
