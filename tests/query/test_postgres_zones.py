"""Time zones, json and patterns of times in PostgreSQL's dialect. PostgreSQL judges the answers."""

# ruff: noqa: S608

from contextlib import closing
from itertools import product
from zoneinfo import available_timezones

import pytest

from stele.query.errors import QueryError
from stele.query.postgres import zones
from stele.query.postgres.statement import plan
from stele.query.syntax.schema import Index
from stele.rules.declaration import Declaration, Field
from tests.postgres_server import postgres_server  # noqa: F401
from tests.query.indexed import Indexed
from tests.query.postgres_comparison import Connection, Failure
from tests.query.postgres_expressions import CHANGES

OF_TIMES = """\
'{0}'::timestamptz; '{0}'::timestamptz - interval '1 hour'; '{0}'::date::timestamptz
('{0}'::timestamptz - interval '24 hours') + interval '1 day'; '{0}Z'::timestamptz::timestamp
ARRAY['{0}'::timestamptz]
'{0}'::timestamptz - interval '1 month 1 day -30 minutes'; to_json('{0}'::timestamptz)
date_trunc('hour', '{0}'::timestamptz - interval '10 minutes'); date_trunc('day', '{0}'::timestamptz)
age('{0}'::timestamptz, '{0}'::timestamptz - interval '45 minutes'); '{0}'::timestamp = '{0}'::timestamptz
'{0}'::timestamp = ANY(ARRAY['{0}'::timestamptz]); nullif('{0}'::timestamp, '{0}'::timestamptz)
to_char('{0}'::timestamptz, 'DD HH24 TZ OF TZH TZM'); extract(timezone_minute from '{0}'::timestamptz)
extract(epoch from '{0}'::timestamptz); to_timestamp('{0}', 'YYYY-MM-DD"T"HH24:MI')"""
OTHERS = r"""'9999-12-31 23:59:59.5Z'::timestamptz; to_jsonb('0001-01-01 00:00Z'::timestamptz)
timestamptz 'epoch'; current_timestamp(0) = now()::timestamptz(0); localtimestamp(2) = now()::timestamp(2)
'2026-07-01 12:00 cet'::timestamptz; '2026-07-01 12:00 Etc/GMT+5'::timestamptz; '2026-07-01 Japan'::date
current_date = now()::date; localtimestamp = now()::timestamp; to_char(timestamp '2026-01-01', 'TZ OF')
to_date('2026-2-3', 'YYYY-MM-DD'); to_date('30.02.2026', 'DD.MM.YYYY'); to_date('202602', 'yyyymm')
to_timestamp('2026-01-01 00:00:00.12', 'YYYY-MM-DD HH24:MI:SS.US'); to_timestamp('2026 1.5', 'YYYY SS.MS')
to_timestamp('2026 24', 'YYYY HH24'); to_timestamp('2026 60', 'YYYY MI'); to_date('2026-13', 'YYYY-MM')
format('%I %I %I %L %L %s%%', 'a', 'select', 'A"', 'a\''', NULL, true); format('%2$s %s', 1, 2, ARRAY[3])
format('%s'); format('%I', NULL); format(NULL, 1); json_build_object('a', 1e15::float8, 'a', ARRAY['é', NULL])
json_build_object('a'); json_build_array(); json_build_object(); '{"a":{"b":1},"a":2}'::json #> '{a,b}'
json_agg(v) FROM (VALUES (ARRAY[1]), (NULL), (ARRAY[2, 3])) t (v); DISTINCT '1'::json; '1'::json ORDER BY 1
'1'::json UNION SELECT '1'; '1'::json UNION ALL SELECT ' 1'; count(DISTINCT '1'::json); '1'::json = '1'::json
1 GROUP BY '1'::json; count(*) OVER (PARTITION BY '1'::json); ARRAY['1'::json] = ARRAY['1'::json]
greatest('1'::json, '2'); coalesce(NULL::json, '[ ]'); to_jsonb(ARRAY['null'::json, '{"b":1,"a":2}'])"""
SETTINGS = (
    "america/new_YORK|-5|5.5|+3|INTERVAL '+05:30'|interval '-90 minutes'|GMT-05:00|utc+3|<+03>-03|+05:30"
    "|EST5EDT|CET|Mars/Olympus|../../etc/passwd|/etc/localtime|PST|INTERVAL '1 day'"
)


@pytest.fixture
def judge(postgres_server):  # noqa: F811
    with closing(Connection(postgres_server.dsn)) as connection:
        yield connection


def listed(text):
    return text.replace("\n", "; ").split("; ")


def ours(text, zone):
    try:
        return [*plan(text, [], time_zone=zone).rows({})]
    except QueryError as error:
        return error.sqlstate


def theirs(judge, text):
    found = judge.run(text)
    return found.sqlstate if isinstance(found, Failure) else found.rows


@pytest.mark.system
@pytest.mark.parametrize("zone", CHANGES)
def test_answers_in_a_zone_are_those_of_postgresql(judge, zone):
    judge.run(f"SET TIME ZONE '{zone}'")
    times = [each[:-2] + minute for each in CHANGES[zone].split() for minute in ("00", "15")]
    texts = [form.format(time) for form, time in product(listed(OF_TIMES), times)] + listed(OTHERS)
    both = [(each, ours(f"SELECT {each}", zone), theirs(judge, f"SELECT {each}")) for each in texts]
    assert [each for each in both if each[1] != each[2]] == []


@pytest.mark.system
def test_a_setting_has_the_name_and_the_offset_that_postgresql_gives_it(judge):
    query = "SELECT '2026-07-01'::timestamptz, to_char('2026-07-01'::timestamptz, 'TZ')"
    for text in SETTINGS.split("|"):
        shown = judge.run("SELECT set_config('TimeZone', $1, false)", [text])
        if isinstance(shown, Failure):
            assert ours(query, text) == shown.sqlstate, text
        else:
            name = zones.zone_name(text)
            assert ([[name]], ours(query, name)) == (shown.rows, theirs(judge, query))


@pytest.mark.system
def test_an_abbreviation_is_never_taken_for_the_zone_of_that_name(judge):
    names = {each.upper() for each in available_timezones()}
    for (name,) in judge.run("SELECT abbrev FROM pg_timezone_abbrevs").rows:
        query = f"SELECT timestamp '2026-07-01' AT TIME ZONE '{name}' AT TIME ZONE 'UTC'"
        assert ours(query, "UTC") in (theirs(judge, query), name not in names and "0A000"), name


@pytest.mark.parametrize(
    ("condition", "keys", "read_max"),
    [
        ("instant >= $1::timestamptz::date AND instant < date '2026-01-11'", ["11"], 1),
        ("instant = $1", ["11"], 1),
        ("clock = $1::timestamptz + interval '5 hours'", ["11"], 3),
        ("$1::timestamptz - interval '9 days' > clock", ["1"], 3),
    ],
)
def test_an_index_of_times_answers_in_any_zone(condition, keys, read_max):
    fields = (
        Field("STRING", "id"),
        Field("TIMESTAMP", "instant"),
        Field("TIMESTAMP", "clock", subtype="timestamp"),
    )
    declaration = Declaration(fields)
    indexes = {"t": [Index("by_instant", ("instant",)), Index("by_clock", ("clock",))]}
    times = {str(day): f"2026-01-{day:02}T03:00:00.000000Z" for day in range(1, 29)}
    rows = {key: {"id": key, "instant": time, "clock": time} for key, time in times.items()}
    node = Indexed({"t": rows}, indexes, declaration=declaration)
    text = f"SELECT id FROM t WHERE {condition}"
    planned = plan(text, node.schemas, time_zone="America/New_York")
    assert [key for (key,) in planned.rows(node.tables, ["2026-01-10 22:00"])] == keys
    assert node.documents_read <= read_max
