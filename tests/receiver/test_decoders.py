"""Every record of a body yields one storable document, from which it can be recovered."""

import base64
import gzip
import json
import random
import struct
from decimal import Decimal

import pytest
from google.protobuf import json_format
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from stele.format import canonical
from stele.format.names import check_document_key
from stele.format.times import parse_time
from stele.receiver import limits
from stele.receiver.bodies import Gunzip
from stele.receiver.errors import Malformed, Refusal, TooLarge
from stele.receiver.json_records import json_records
from stele.receiver.otlp_encodings import Json, Protobuf
from stele.receiver.otlp_records import otlp_records
from stele.receiver.records import KeyRules

RULES = KeyRules("event.id", records_fields=("items", "data.logs"))
ROUNDS = pytest.mark.parametrize("rounds", [150, pytest.param(30_000, marks=pytest.mark.slow)])
TIME, TIME_NS = "2027-01-15T08:00:00.000000Z", 1_800_000_000 * 10**9
SCALARS = [
    *b"1 -0 -0.0 0e5 -0e1 1.5 1e-6 1e20 1e21 1e400 1e-400 1e99999999999999999999 NaN -Infinity".split(),
    *b"0.10000000000000000001 9007199254740991 9007199254740992 1800000000 true null".split(),
    *rb'"" "a:b" "]},\"" "\\" "\ud800" "\ud83d\ude00" "\u0000" "2027-01-15T08:00:00Z"'.split(),
    *(b"9" * 5000, '"é😀"'.encode(), b'"\xff"'),
]
NAMES = [b'"a"', b'"b"', b'"c"', b'"time"', b'"event.id"', b'"_raw"', b'"\\u0061"', '"😀"'.encode(), b'""']


def stored(record):
    """The document as a node parses it, inside a batch of transactions."""
    check_document_key(record.key)
    canonical.parse(b"[[[[[%b]]]]]" % record.document, size_bytes_max=2 << 20)
    return canonical.parse_object(record.document)[0]


def raw_of(record):
    document = stored(record)
    if record.form == "attachment":
        return record.source
    return document["_raw"].encode() if "_raw" in document else base64.b64decode(document["_raw_base64"])


def random_json(depth=0):
    kind = random.choice("ooooas" if depth == 0 else "oassss" if depth < 4 else "s")
    if kind == "s":
        return random.choice(SCALARS)
    values = [random_json(depth + 1) for _ in range(random.randrange(4))]
    if kind == "a":
        return b"[%b]" % b", ".join(values)
    return b"{%b}" % b",".join(random.choice(NAMES) + b":" + value for value in values)


def damaged(text):
    for _ in range(random.randrange(1, 4)):
        place = random.randrange(len(text) + 1)
        added = random.choice([b"", random.randbytes(1), b'"', b"\\", b"{", b"]", b",", b"[" * 70])
        text = text[:place] + added + text[place + random.randrange(3) :]
    return text


class Number(str):
    __slots__ = ()


def is_same(sent, kept):
    if isinstance(sent, Number) and not isinstance(kept, str):
        return Decimal(sent) == Decimal(repr(kept)) and sent.startswith("-") == (kept < 0)
    if isinstance(sent, tuple):
        return len(sent) == len(kept) and all(is_same(value, kept[name]) for name, value in sent)
    if isinstance(sent, list):
        return all(is_same(*pair) for pair in zip(sent, kept, strict=True))
    return sent == kept


def check_recovered(texts, body):
    for text, record in zip(texts, json_records(body, RULES), strict=True):
        if record.form == "document":
            sent = json.loads(
                text, object_pairs_hook=tuple, parse_int=Number, parse_float=Number, parse_constant=str
            )
            assert is_same(sent, stored(record)), text
        else:
            assert raw_of(record) == text


@ROUNDS
def test_json_records_can_be_recovered(rounds):
    for _ in range(rounds):
        texts = [b"{}", *(random_json() for _ in range(5))]
        array = b"[%b]" % random.choice([b",", b" ,\n"]).join(texts)
        check_recovered(texts, array)
        texts += [
            b"!" + damaged(random_json()).replace(b"\n", b"") + b"!",
            b"{%b}" % damaged(b'"a":1').replace(b"\n", b""),
        ]
        check_recovered(
            texts, random.choice([b"", b"\xef\xbb\xbf"]) + random.choice([b"\n", b"\r\n\n"]).join(texts)
        )
        broken = damaged(array)
        records = list(json_records(broken, RULES))
        kept = b"".join(record.source for record in records if stored(record) is not None)
        assert kept.translate(None, b"[], \t\r\n\v\f") == broken.translate(None, b"[], \t\r\n\v\f")


@pytest.mark.parametrize(
    ("body", "documents"),
    [
        (b" \n", []),
        (b"[]", []),
        (b'{"a":"}{"} {"a":2}{"a', [{"a": "}{"}, {"a": 2}, {"_raw": '{"a'}]),
        (b'{}{}\n{"a":]{}', [{}, {}, {"_raw": '{"a":]{}'}]),
        (b'{"kind":"EventList","items":[{"a":1},{"a":2}]}', [{"a": 1}, {"a": 2}]),
        (b'{"host":1,"data":{"logs":[{}]}}', [{}, {"host": 1, "data": {"logs": []}}]),
        (b"\x92\n\n\r\n1", [{"_raw_base64": "kgoKDQox"}]),
        (b'{\n "a": 1\n}\n{\n "a": NaN\n}\n', [{"a": 1}, {"a": "NaN"}]),
        (b'{"a":\n{"b":1}\n}', [{"a": {"b": 1}}]),
        (b'[{"a":1e400},2]', [{"a": "1e400"}, {"_raw": "2"}]),
        (b'[{"a":1},{"a"', [{"_raw": '[{"a":1},{"a"'}]),
        (b"[INFO]", [{"_raw": "[INFO]"}]),
        (b'{"a":\n{"b":1}', [{"_raw": '{"a":'}, {"b": 1}]),
        (b'{"_raw":"x"}', [{"_raw": '{"_raw":"x"}'}]),
        (b"\0" * 200_000, [{"_attachment": "record"}]),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_forms_of_bodies(body, documents):
    assert [stored(record) for record in json_records(body, RULES)] == documents


def key_of(fields, rules=RULES):
    return next(json_records(json.dumps(fields).encode(), rules)).key


def test_keys_begin_with_the_time_and_depend_on_id_content_and_secret():
    for time in ("2027-01-15T09:00:00+01:00", TIME, 1.8e9, TIME_NS, TIME_NS // 10**6, str(TIME_NS // 1000)):
        assert key_of({"time": "soon", "@timestamp": time}).startswith(TIME + "-")
    for absurd in (5, -1, 1e300, True, "0001-01-01T00:00:00+01:00", "2027-01-15T08:00:00", [], 10**11):
        assert key_of({"time": absurd, "event": {"id": 1}}).startswith("untimed-")
    assert key_of({"a": {"b.c": TIME}}, KeyRules(time_fields=("a.b.c",))).startswith(TIME)
    for extra in ({}, {"text": "x" * (3 << 20)}, {"text": "\ud800"}):
        fields = {"event.id": 1, "ts": TIME} | extra
        assert key_of(fields) == key_of(fields) != key_of(fields | {"more": 1})
        assert key_of(fields) != key_of(fields, KeyRules("event.id", secret=b"s" * 16))
        assert key_of(fields).startswith(TIME)
    assert key_of({"ts": TIME}) != key_of({"ts": TIME})
    keys = [record.key for record in json_records(b"{}\n" * 200, RULES)]
    assert keys == sorted(set(keys))


def test_a_record_has_the_former_key_of_a_receiver_that_knew_only_the_first_time_field():
    fields = {"id": 1, "ts": TIME}
    (record,) = json_records(json.dumps(fields).encode(), KeyRules("id", time_fields=("at", "ts")))
    assert record.key.startswith(TIME)
    assert record.former_keys == (key_of(fields, KeyRules("id", time_fields=("at",))),)


def fill_value(value, depth=0):
    """Make `value` random, and return its stored form."""
    match random.choice("sbidyakn" if depth < 3 else "sbidy"):
        case "s":
            value.string_value = kept = random.choice(["", "é\0😀", '"'])
        case "b":
            value.bool_value = kept = random.random() < 0.5
        case "i":
            value.int_value, kept = random.choice([(0, 0), (2**53 - 1,) * 2, (-(2**63), str(-(2**63)))])
        case "d":
            text = random.choice(["NaN", "-Infinity", "-0.0", "1e+20", None])
            kept = text or random.choice([0.0, 1.5e-6, 1e300, 5e-324, random.random()])
            value.double_value = float(kept)
        case "y":
            value.bytes_value = random.randbytes(random.randrange(5))
            kept = {"_raw_base64": base64.b64encode(value.bytes_value).decode()}
        case "a":
            kept = [fill_value(value.array_value.values.add(), depth + 1) for _ in range(2)]
        case "k":
            kept = fill_pairs(value.kvlist_value.values, depth + 1)
        case _:
            value.SetInParent()
            kept = None
    return kept


def fill_pairs(pairs, depth=0):
    members = [(key, fill_value(pairs.add(key=key).value, depth)) for key in random.choices("abcd", k=2)]
    return (
        dict(members) if len(dict(members)) == 2 else [{"key": key, "value": value} for key, value in members]
    )


def random_request():
    request, documents = LogsData(), []
    for _ in range(2):
        resource = request.resource_logs.add(schema_url="u")
        shared = {"resource": fill_pairs(resource.resource.attributes), "resource_schema_url": "u"}
        scope = resource.scope_logs.add(scope={"name": "s"})
        for _ in range(random.randrange(3)):
            record = scope.log_records.add(
                time_unix_nano=TIME_NS + 7, trace_id=random.randbytes(16), severity_number=9
            )
            own = {"time": TIME[:-1] + "007Z", "trace_id": record.trace_id.hex(), "severity_number": 9}
            own |= {"body": fill_value(record.body), "attributes": fill_pairs(record.attributes)}
            documents.append(own | shared | {"scope": {"name": "s"}})
    return request, documents


def as_json(request):
    fields = json_format.MessageToDict(request, use_integers_for_enums=True)
    for resource in fields["resourceLogs"]:
        for record in resource["scopeLogs"][0].get("logRecords", ()):
            record |= {"traceId": base64.b64decode(record["traceId"]).hex().upper(), "future": [1]}
            record["timeUnixNano"] = random.choice([int, str])(record["timeUnixNano"])
    return json.dumps(fields, indent=random.choice([None, 1])).encode()


@pytest.mark.system
@ROUNDS
def test_otlp_records_can_be_recovered(rounds):
    for _ in range(rounds):
        request, documents = random_request()
        for encoding, body in ((Protobuf, request.SerializeToString()), (Json, as_json(request))):
            for record, document in zip(otlp_records(encoding(), body, RULES), documents, strict=True):
                if isinstance(pairs := document["attributes"], list):
                    assert json.loads(raw_of(record)) == document
                    assert stored(record)["attributes"] == {pair["key"]: pair["value"] for pair in pairs}
                else:
                    assert stored(record) == document
            broken = damaged(body)
            try:
                sent = [
                    text
                    for group in encoding().split(broken)
                    for scope in group.children
                    for text in scope.children
                ]
            except Malformed:
                continue
            for text, record in zip(sent, otlp_records(encoding(), broken, RULES), strict=True):
                if record.form == "document":
                    assert stored(record)
                elif text not in raw_of(record):
                    assert isinstance(json.loads(raw_of(record))["attributes"], list)


def request_with(count=1, **fields):
    request = LogsData()
    scope = request.resource_logs.add().scope_logs.add()
    for _ in range(count):
        scope.log_records.add(**fields)
    return request, scope.log_records[0]


def keys_of(request):
    return [record.key for record in otlp_records(Protobuf(), request.SerializeToString(), RULES)]


def test_the_identity_of_otlp_records():
    timed, untimed = request_with(8192, observed_time_unix_nano=TIME_NS + 7)[0], request_with()[0]
    keys = keys_of(timed)
    assert keys == keys_of(timed) == sorted(set(keys))
    assert parse_time(keys[0][:27]) * 1000 == TIME_NS
    assert keys_of(untimed) != keys_of(untimed)
    uid = [{"key": "log.record.uid", "value": {"string_value": "1"}}]
    assert len({*keys_of(request_with(attributes=uid)[0]), *keys_of(request_with(2, attributes=uid)[0])}) == 1
    assert keys_of(request_with(attributes=uid)[0]) != keys_of(request_with(attributes=uid, flags=1)[0])


def test_equal_requests_within_a_millisecond_are_separate_events():
    for count in (1, 3):
        request, first = request_with(count, time_unix_nano=TIME_NS, observed_time_unix_nano=TIME_NS)
        assert not set(keys_of(request)) & set(keys_of(request))
        assert keys_of(request)[0].startswith(TIME)
    first.time_unix_nano -= 1_000_000
    assert keys_of(request) == keys_of(request)


def test_records_in_unknown_fields_are_not_acknowledged():
    assert not [
        *otlp_records(Json(), b'{"resourceLogs":[{"resource":{},"scopeLogs":[{"scope":{}}]}]}', RULES)
    ]
    for encoding, body in [
        (Json, b'{"resourceLogs":[{"instrumentationLibraryLogs":[{"logRecords":[{}]}]}]}'),
        (Json, b'{"resourceLogs":[{"scopeLogs":[{"logs":[{}]}]}]}'),
        (Protobuf, b"\n\x05\xc2\x3e\x02\x12\0"),
    ]:
        with pytest.raises(Malformed):
            otlp_records(encoding(), body, RULES)


def test_an_undecodable_otlp_record_is_kept_as_a_request_of_its_own():
    invalid = request_with(time_unix_nano=TIME_NS, severity_text="????")[0].SerializeToString()
    deep, record = request_with(time_unix_nano=TIME_NS)
    value = record.body
    for _ in range(70):
        value = value.array_value.values.add()
    empty = [{}] * (limits.VALUES_MAX + 1)
    wide = request_with(time_unix_nano=TIME_NS, attributes=empty)[0]
    bodies = [
        invalid.replace(b"????", struct.pack("i", -1)),
        deep.SerializeToString(),
        wide.SerializeToString(),
    ]
    envelope = b'{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"timeUnixNano":"%d",%b}]}]}]}'
    members = [
        b'"flags":1,"flags":2',
        b'"traceId":"xyz"',
        b'"severityNumber":"loud"',
        rb'"body":{"stringValue":"\ud800"}',
        b'"body":{"bytesValue":"a?b?c?d"}',
        b'"body":{"intValue":9007199254740993.0}',
    ]
    cases = [(Protobuf, body) for body in bodies] + [
        (Json, envelope % (TIME_NS, member)) for member in members
    ]
    for encoding, body in cases:
        (record,) = otlp_records(encoding(), body, RULES)
        assert (raw_of(record), record.key[:27]) == (body, TIME)
        assert stored(record)["time"] == TIME[:-1] + "000Z"


@pytest.mark.system
def test_limits_refuse_a_request_before_its_first_record(monkeypatch):
    amplified = request_with(100)[0]
    amplified.resource_logs[0].schema_url = "x" * (1 << 20)
    with pytest.raises(TooLarge):
        otlp_records(Protobuf(), amplified.SerializeToString(), RULES)
    monkeypatch.setattr(limits, "ENVELOPE_FIELDS_MAX", 30)
    assert len([*otlp_records(Protobuf(), request_with()[0].SerializeToString() * 20_001, RULES)]) == 20_001
    keys = [record.key for record in json_records(b"{}\n" * 100_002, RULES)]
    assert (len(keys), keys) == (100_002, sorted(set(keys)))
    for encoding, body in [
        (Protobuf, b"\n\0" * 31),
        (Json, b'{"resourceLogs":[%b{}]}' % (b"{}," * 31)),
    ]:
        with pytest.raises(TooLarge):
            otlp_records(encoding(), body, RULES)


def gunzipped(compressed):
    gunzip, step = Gunzip(), random.randrange(1, 500)
    starts = range(0, len(compressed), step)
    content = b"".join(piece for start in starts for piece in gunzip.pieces(compressed[start : start + step]))
    gunzip.finish()
    return content


@ROUNDS
def test_gzip_gives_all_members_or_a_refusal(rounds):
    for _ in range(rounds // 3):
        parts = [random.randbytes(2) * random.choice([0, 5, 1 << 15, 50_000]) for _ in range(2)]
        first, second = (gzip.compress(part, 1) for part in parts)
        assert gunzipped(first + second) == b"".join(parts)
        for broken in (first + second[: random.randrange(1, len(second))], first + b"junk"):
            with pytest.raises(Refusal):
                gunzipped(broken)


def test_an_odd_value_leaves_the_other_fields_readable():
    for odd in (
        b'1,"v":2',
        rb'"\ud83d"',
        b'"\xe9"',
        rb'"\x"',
        b"nil",
        b"[" * 70 + b"]" * 70,
        b"1" * (3 << 20),
    ):
        (record,) = json_records(text := b'{"user":{"v":%b,"id":7},"z":1}' % odd, RULES)
        assert (stored(record)["user"]["id"], stored(record)["z"], raw_of(record)) == (7, 1, text)


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"host": "a", "logs": [{}, {}]}, "logs"),
        ({"time": TIME, "data": {"logs": [{"time": TIME}]}}, "data.logs"),
        ({"time": TIME, "targets": [{}, {}]}, None),
        ({"tags": ["a", "b"]}, None),
    ],
)
def test_the_field_of_a_wrapped_batch_is_named(body, field):
    (record,) = json_records(json.dumps(body).encode(), KeyRules("id"))
    assert record.batch_field == field


@pytest.mark.parametrize("indent", [None, 1])
@pytest.mark.parametrize(
    ("wrap", "is_batch"),
    [
        (lambda records: {"Records": records}, True),
        (lambda records: {"data": {"logs": records}}, True),
        (lambda records: {"kind": "EventList", "apiVersion": "v1", "metadata": {}, "items": records}, True),
        (lambda records: {"kind": "order", "items": records}, False),
        (lambda records: {"kind": "PriceList", "metadata": {"user": "u-1"}, "items": records}, False),
        (lambda records: {"items": records, "metadata": {"user": "u-1"}}, False),
        (lambda records: {"order": {"items": records}, "user": "u-1"}, False),
        (lambda records: {"added": records, "removed": records}, False),
    ],
)
def test_a_wrapper_without_content_is_split_by_default(wrap, is_batch, indent):
    records = [{"n": 1}, {"n": 2}]
    body = 2 * (json.dumps(wrap(records), indent=indent) + "\n")
    found = [stored(each) for each in json_records(body.encode(), KeyRules())]
    assert found == 2 * (records if is_batch else [wrap(records)])
