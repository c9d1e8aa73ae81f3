"""Random typed expressions in PostgreSQL's syntax, chosen without regard to what Stele supports."""

import re
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo


def _split(text):
    return [each.strip() for line in text.strip().splitlines() for each in line.split(" ; ")]


VALUES = {
    "int2": "0 ; 1 ; 2 ; 3 ; -1 ; 7 ; 12",
    "int4": "0 ; 1 ; 2 ; 3 ; 4 ; 5 ; -1 ; -7 ; 10 ; 42 ; 100",
    "int8": "0 ; 1 ; 2 ; -3 ; 10 ; 1000 ; 5000000000",
    "numeric": "0 ; 1 ; 0.5 ; 1.50 ; 2.5 ; -2.5 ; 10.50 ; 0.005 ; 99.99 ; -0.01 ; 1234.5678 ; 100 ; 3.0",
    "float8": "0 ; 1 ; 0.5 ; 2.5 ; -1.5 ; 3.25 ; 100 ; -0.125",
    "text": """a ; b ; A ; ab ; a_b ; a%b ; Ada ; dave ; 1 ; 10 ; 2 ; 1.0 ; 2026-01-31 ; x,y,z ; éß ; o'k
        a b""",
    "bool": "true ; false",
    "date": "2026-01-31 ; 2026-02-28 ; 2024-02-29 ; 2025-12-31 ; 2026-01-01 ; 1999-07-04",
    "timestamp": """2026-01-31 00:00:00 ; 2026-01-31 10:30:00 ; 2024-02-29 23:59:59.5
        2025-12-31T12:00:00.123456""",
    "timestamptz": """2026-01-31 00:00:00+00 ; 2026-01-31T10:30:00Z ; 2026-01-31 12:30:00+02
        2025-12-31 23:30:00.25-05 ; 2024-02-29 08:00 ; 2026-03-29 01:30:00+00""",
    "interval": """1 day ; 2 hours ; 1 month ; 1 year 2 months ; 90 minutes ; -3 days ; 1 day 01:02:03
        1 week""",
    "uuid": "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11 ; 00000000-0000-0000-0000-000000000001",
    "jsonb": """{"a": 1, "b": "x"} ; {"b": "2026-01-31", "a": 2.50} ; {"aa": null, "c": {"a": [1, 2]}} ; {}
        [1, "a", null] ; {"a": "1", "b": true}""",
    "json": """{"b":"x",  "a": 1.50} ; {"a": 1, "a": [2, {"a":3}]} ; {"c": {"a": [1e2 , null]}} ; {}
        [1, "a",null]""",
    "bytea": r"\x00ff ; \x ; abc ; \xdeadbeef",
    "text[]": '{a,b} ; {} ; {b,a,ab} ; {1,10} ; {"a b",NULL} ; {2026-01-31}',
    "int4[]": "{1,2,3} ; {} ; {5} ; {2,NULL} ; {10,1}",
}
EDGES = {
    "int2": "32767 ; -32768",
    "int4": "2147483647 ; -2147483648 ; 65536",
    "int8": "9223372036854775807 ; -9223372036854775808 ; 9007199254740993",
    "numeric": "0.000000001 ; 9999999999.995 ; 123456789012345678901234567890.12 ; 1e3 ; -0.004 ; NaN",
    "float8": "0.1 ; 1e15 ; 1e-5 ; 1.2345678901234567e100 ; -0 ; NaN ; Infinity",
    "text": r"""2026-01-31T10:30:00Z ; 2026-01-31T12:30:00+02:00 ; null ; true ; 007 ; a\b ; 😀 ; ｚ
        {"a": 1}
        2026T ; 1e3 ; ÉCOLE""",
    "bool": "t ; no ; 1 ; OFF",
    "date": "0001-01-01 ; 9999-12-31 ; 1969-12-31 ; 20260131",
    "timestamp": "1969-12-31 23:59:59.999999 ; 2026-01-31 10:30:00+02 ; 2026-01-31 ; 2026-01-31 24:00:00",
    "timestamptz": "1900-01-01 00:00:00+05:30 ; 2026-01-31 10:30:00.1234567Z ; 2026-01-31 10:30:00 UTC",
    "interval": "1.5 days ; 36 hours ; 1 mon -1 day ; 0 ; P1DT2H ; 0.5 seconds",
    "uuid": "A0EEBC999C0B4EF8BB6D6BB9BD380A11",
    "jsonb": """null ; "a" ; 1.0 ; true ; {"a": 1, "a": 2} ; {"a": 1e2} ; {"a": 12345678901234567890.10}
        {"b": "é\\n"} ; {"a": "2026-01-31T12:30:00+02:00"}""",
    "json": r"""null ; "a" ; -0 ; {"\u0061": "\u00e9\n"} ; {"c": {"a": [1]}, "c": 2} ; [1,] ; ["\u0000"]""",
    "bytea": r"a\\b ; \001",
    "text[]": r'{"","NULL"} ; {"a,b","\""}',
    "int4[]": "{-2147483648} ; { 1 , 2 }",
}
CHANGES = {
    "UTC": "2026-03-29T01:00",
    "America/New_York": "2026-03-08T02:00 2026-11-01T02:00 1883-11-18T12:00",
    "Australia/Lord_Howe": "2026-04-05T02:00 2026-10-04T02:00",
    "Asia/Kathmandu": "1986-01-01T00:00 1920-01-01T00:00",
    "America/Sao_Paulo": "2018-11-04T00:00 2019-02-17T00:00",
    "Pacific/Apia": "2011-12-30T00:00 2011-12-31T00:00 2012-04-01T04:00",
    "GMT-05:30": "2026-01-01T00:00",
}
"""Sessions' zones, with local times at which their clocks change."""
_MINUTES_FROM_CHANGE = (-1440, -1410, -60, -30, -15, -1, 0, 0, 10, 30, 60, 1410, 1470, -31 * 1440 + 30)


def near_change(random, zone, kind):
    """A time that is skipped or repeated, or that adding a day or a month makes so."""
    change = datetime.fromisoformat(random.choice(CHANGES[zone].split()))
    clock = change + timedelta(minutes=random.choice(_MINUTES_FROM_CHANGE))
    if kind == "date":
        return clock.date().isoformat()
    if kind == "timestamp" or "/" not in zone:
        return str(clock)
    return random.choice([str(clock), f"{clock} {zone}", str(clock.replace(tzinfo=ZoneInfo(zone)))])


VALUES = {kind: _split(text) for kind, text in VALUES.items()}
EDGES = {kind: _split(text) for kind, text in EDGES.items()}
EDGES["text"] += ["", " a ", " 12 ", "a\nb"]

_USUAL = """int4 int4 int4 int4 int8 int8 int2 numeric numeric numeric numeric float8 text text text text
    text bool
    bool date date timestamp timestamptz timestamptz"""
SORTABLE = _USUAL.split()
KINDS = [*SORTABLE, "interval", "uuid", "json", "jsonb", "bytea", "text[]", "int4[]"]
_SPELLINGS = {
    "int2": ["smallint", "int2"],
    "int4": ["int", "integer"],
    "int8": ["bigint", "int8"],
    "numeric": ["numeric", "decimal"],
    "float8": ["double precision", "float8"],
    "bool": ["boolean", "bool"],
    "timestamptz": ["timestamptz", "timestamp with time zone"],
    "int4[]": ["int[]"],
}

# <kind> is an expression, <T> an expression of one random type, and <one|other> a choice of words.
_FORMS = {
    "int2": "<int2> + <int2> ; <int2> * <int2> ; - <int2> ; abs(<int2>) ; <int4>::smallint",
    "int4": """<int4> + <int4> ; <int4> - <int2> ; <int4> * <int4> ; <int4> / <int4> ; <int4> / <2|3|-2>
        <int4> % <2|3|-5> ; - <int4> ; abs(<int4>) ; mod(<int4>, <int4>) ; length(<text>) ; <int4> + 1
        <char_length|octet_length>(<text>) ; position(<text> in <text>) ; strpos(<text>, <text>)
        <numeric>::int ; CAST(<float8> AS integer) ; <bool>::int ; <int8>::int ; <date> - <date>
        <int4>::text::int ; <int4[]>[<0|1|2>] ; array_length(<text[]>, 1) ; cardinality(<int4[]>)
        json_array_length(<json>) ; <int4> & <int4> ; extract(<year|month|day> from <date>)::int""",
    "int8": """<int8> + <int4> ; <int8> - <int8> ; <int4> * <int8> ; <int8> / <int4> ; <int8> % 7
        abs(<int8>)
        <int4>::bigint ; <numeric>::bigint ; - <int8>""",
    "numeric": """<numeric> + <numeric> ; <numeric> - <int4> ; <numeric> * <numeric> ; <int8> * <numeric>
        <numeric> / <numeric> ; <numeric> / <3|7.0|100> ; <int4> / 2.0 ; <numeric> % <2|0.3> ; - <numeric>
        <abs|round|ceil|floor|trunc|sign>(<numeric>) ; round(<numeric>, <0|1|2|4|-1>) ; trunc(<numeric>, 1)
        <numeric>::numeric(<12,2|8,0|20,6>) ; <int4>::numeric ; <float8>::numeric ; round(<int4>, 2)
        extract(<year|month|day|dow|doy|quarter|week|epoch> from <date>) ; <numeric>::text::numeric
        extract(<year|hour|minute|second|epoch|isodow> from <timestamptz>) ; <numeric> * 1.19
        extract(<timezone|timezone_hour|timezone_minute|day|dow> from <timestamptz>)
        extract(<epoch|day|hour> from <interval>) ; power(<numeric>, 2) ; <numeric> - <numeric>""",
    "float8": """<float8> + <float8> ; <float8> * <numeric> ; <float8> - <int4> ; <float8> / <3|0.7>
        - <float8>
        <abs|round|ceil|floor|trunc>(<float8>) ; <int4>::float8 ; <numeric>::double precision ; round(<int4>)
        sqrt(abs(<float8>)) ; power(<int2>, 2) ; date_part('<year|month|hour|epoch>', <timestamp>)
        <float8>::real""",
    "text": """<text> || <text> ; <text> || <int4> ; <text> || ' ' || <text> ; <lower|upper>(<text>)
        <T>::text
        CAST(<T> AS varchar) ; <trim|ltrim|rtrim|btrim|initcap|reverse|md5>(<text>) ; <lower|upper>(<text>)
        trim(<both|leading|trailing> 'a' from <text>) ; substring(<text> from <0|1|2|-1> for <0|1|3>)
        substr(<text>, <int2>) ; substring(<text>, 2, 2) ; <left|right>(<text>, <int2>) ; <T>::text
        replace(<text>, <text>, <text>) ; concat(<text>, <T>, NULL) ; concat_ws('-', <text>, <T>)
        <lpad|rpad>(<text>, <1|5>, '0') ; split_part(<text>, '<,|->', <1|2>) ; repeat(<text>, 2)
        <text>::varchar(2) ; <jsonb> ->> '<a|b|c>' ; <jsonb> ->> <0|1> ; <jsonb> #>> '{c,a,0}'
        jsonb_typeof(<jsonb>) ; <text[]>[<1|2>] ; array_to_string(<text[]>, ',') ; encode(<bytea>, 'hex')
        to_char(<timestamptz>, '<YYYY-MM-DD|YYYY-MM|HH24:MI:SS|DD Mon YYYY>') ; to_char(<date>, 'YYYY-MM')
        <json> ->> '<a|b|c>' ; <json> #>> '{c,a,0}' ; json_typeof(<json>)
        format('<%s: %L|%2$I %1$s%%>', <T>, <text>) ; to_char(<timestamptz>, 'HH24:MI <TZ|OF|TZH:TZM>')
        substring(<text> from '<d.|[0-9]+>') ; regexp_replace(<text>, '[ab]', 'x'<|, 'g'>)""",
    "bool": r"""<S> = <S> ; <S> != <S> ; <S> < <S> ; <S> >= <S> ; <T> = <T> ; <S> > <S> ; <S> <= <S>
        <int4> = <numeric> ; <int8> > <float8> ; <date> <= <timestamptz> ; <timestamp> = <timestamptz>
        <bool> AND <bool> ; <bool> OR <bool> ; NOT <bool> ; <bool> AND <bool> ; <bool> OR <bool>
        <T> IS <|NOT >NULL ; <T> IS <|NOT >DISTINCT FROM <T> ; <bool> IS <TRUE|NOT TRUE|FALSE|UNKNOWN>
        <S> <|NOT >BETWEEN <S> AND <S> ; <S> <|NOT >IN (<S>, <S><|, NULL>) ; <int4> = ANY(<int4[]>)
        <text> = ANY(<text[]>) ; <int4> != ALL(<int4[]>)
        <text> <LIKE|NOT LIKE|ILIKE> '<a%|%b|_|a\_b|%a%|1%>'
        <text> LIKE <text> ; <text> <~|~*|!~> '<^a|b$|^[0-9]+$|\d>' ; starts_with(<text>, <text>)
        <jsonb> @> '{"a": 1}' ; <jsonb> ? '<a|b>' ; <text[]> && <text[]> ; (<S>, <int4>) < (<S>, <int4>)
        <timestamptz> >= <timestamp> ; <date> IN (<timestamptz>, <timestamp>) ; <int4>::boolean""",
    "date": """<date> + <int2> ; <date> - <1|30> ; <timestamptz>::date ; CAST(<timestamp> AS date)
        <date>::text::date ; date(<timestamptz>) ; make_date(2026, <1|2>, <1|28>)
        to_date(<date>::text, 'YYYY-MM-DD') ; nullif(<date>, <timestamptz>)""",
    "timestamp": """<timestamp> + <interval> ; <date> + <interval> ; <date> - <interval> ; <date>::timestamp
        date_trunc('<year|month|week|day|hour>', <timestamp>) ; <timestamptz>::timestamp
        <timestamptz> AT TIME ZONE '<UTC|Europe/Berlin|america/new_york|PST|UTC+3>'
        <timestamptz> AT TIME ZONE INTERVAL '<-08:00|05:45>'""",
    "timestamptz": """<timestamptz> + <interval> ; <timestamptz> - <interval> ; <date>::timestamptz
        date_trunc('<quarter|month|day|minute>', <timestamptz>) ; date_trunc('month', <date>)
        <timestamp>::timestamptz ; to_timestamp(<int4>)
        <timestamp> AT TIME ZONE '<UTC|America/New_York|Australia/Lord_Howe|CET|+05:30>'
        date_trunc('<week|day|hour>', <timestamptz><|, 'America/Sao_Paulo'|, 'Asia/Kathmandu'>)
        to_timestamp(to_char(<timestamp>, 'YYYYMMDDHH24MISS'), 'YYYYMMDDHH24MISS')""",
    "interval": """<timestamptz> - <timestamptz> ; <timestamp> - <timestamp> ; <interval> + <interval>
        <int2> * <interval> ; - <interval> ; <interval> / 2 ; age(<timestamp>, <timestamp>)
        age(<timestamptz>, <timestamptz>)""",
    "uuid": "<uuid>::text::uuid",
    "jsonb": """<jsonb> -> '<a|b|c>' ; <jsonb> -> 0 ; to_jsonb(<S>)
        jsonb_build_object('k', <S>, 'a', <text>)
        <jsonb> || <jsonb> ; <jsonb>::text::jsonb ; <json>::jsonb ; <jsonb> #> '{c,a}'""",
    "json": """<json> -> '<a|b|c>' ; <json> -> <0|-1> ; <json> #> '{c,a}' ; to_json(<T>) ; <jsonb>::json
        json_build_object('k', <T>, 'k', <text>) ; json_build_array(<T>, <S>)""",
    "bytea": "<bytea> || <bytea>",
    "text[]": "ARRAY[<text>, <text>] ; string_to_array(<text>, ',') ; array_append(<text[]>, <text>)",
    "int4[]": "ARRAY[<int4>, <int4>] ; <int4[]> || <int4>",
}
_FORMS = {kind: _split(text) for kind, text in _FORMS.items()}
_CONDITIONALS = _split(
    """CASE WHEN <bool> THEN <K> ELSE <K> END ; CASE WHEN <bool> THEN <K> WHEN <bool> THEN <K> END
    CASE <S> WHEN <S> THEN <K> ELSE <K> END ; coalesce(<K>, <K>) ; coalesce(<K>, NULL, <K>) ; nullif(<K>, <K>)
    <greatest|least>(<K>, <K>)"""
)
_NARROWER = {"int8": "int4", "numeric": "int4", "float8": "numeric", "timestamptz": "date", "int4": "int2"}
_PLACE = re.compile(r"<(\w+(?:\[\])?|[^<>|]*(?:\|[^<>|]*)+)>")
_PRIMARY = re.compile(r"[\w.$]+|'[^']*'|\w+\([^()]*\)")


def quoted(text):
    return "'" + text.replace("'", "''") + "'"


class Expressions:
    """The expressions of one statement. `columns` are pairs of a name and a type."""

    def __init__(self, random, *, with_parameters=False, zone="UTC"):
        self.zone = zone
        self.random = random
        self.with_parameters = with_parameters
        self.parameters = []

    def chance(self, share):
        return self.random.random() < share

    def value(self, kind, edges=0.08):
        if kind in ("date", "timestamp", "timestamptz") and self.zone != "UTC" and self.chance(0.6):
            return near_change(self.random, self.zone, kind)
        return self.random.choice((EDGES if self.chance(edges) else VALUES)[kind])

    def untyped(self, kind, edges=0.08):
        """A constant or parameter whose type follows from its place."""
        text = None if self.chance(0.05) else self.value(kind, edges)
        if self.with_parameters and self.chance(0.6):
            self.parameters.append(text)
            return f"${len(self.parameters)}"
        if text is None:
            return "NULL"
        is_number = kind in ("int2", "int4", "int8", "numeric", "float8") and text[-1].isdigit()
        is_bare = is_number or (kind == "bool" and text in VALUES[kind])
        return text if is_bare and self.chance(0.85) else quoted(text)

    def constant(self, kind):
        text, name = self.untyped(kind), self.random.choice(_SPELLINGS.get(kind, [kind]))
        if text[0] not in "'$N" and kind in ("int4", "numeric", "bool"):
            return text
        if text[0] == "'" and kind == "text" and self.chance(0.8):
            return text
        if text[0] == "'" and "[" not in kind and self.chance(0.5):
            return f"{name} {text}"
        return f"CAST({text} AS {name})" if text[0] == "-" or self.chance(0.2) else f"{text}::{name}"

    def of(self, kind, columns, depth=1):
        if depth <= 0 or self.chance(0.15):
            names = [name for name, each in columns if each == kind]
            return self.random.choice(names) if names and self.chance(0.75) else self.constant(kind)
        forms = _CONDITIONALS if self.chance(0.15) else _FORMS[kind]
        return self.filled(self.random.choice(forms), columns, depth - 1, kind)

    def filled(self, form, columns, depth=0, kind=None):
        """<S> is one sortable type, and <K> is `kind` or a type that widens to it."""
        chosen = {"T": self.random.choice(KINDS), "S": self.random.choice(SORTABLE), "K": kind}

        def fill(place):
            name = place[1]
            if "|" in name:
                return self.random.choice(name.split("|"))
            wanted = chosen.get(name, name)
            if name == "K" and self.chance(0.15):
                wanted = _NARROWER.get(wanted, wanted)
            text = self.of(wanted, columns, depth)
            is_enclosed = form[: place.start()].endswith(("(", ", ")) and form[place.end() :][:1] in ",)"
            is_subscripted = form[place.end() :].startswith("[") and "(" in text
            is_plain = is_enclosed or (_PRIMARY.fullmatch(text) and not is_subscripted)
            # Without parentheses, precedence decides what the expression means.
            return text if is_plain or self.chance(0.05) else f"({text})"

        return _PLACE.sub(fill, form)

    def canonical(self, kind, columns, depth=1):
        """An expression whose equal values have equal texts, so that any of them can stand for a group."""
        names = [name for name, each in columns if each == kind and not name.endswith("rate")]
        if names and self.chance(0.5):
            text = self.random.choice(names)
            return f"{text} + 0" if kind == "float8" else text
        text = self.of(kind, columns, depth)
        return {"numeric": f"round({text}, 2)", "float8": f"({text})::float8 + 0"}.get(kind, text)

    def condition(self, columns, depth=1):
        """Mostly what an index can answer."""
        if self.chance(0.4):
            return self.of("bool", columns, depth + self.chance(0.3))
        name, kind = self.random.choice([each for each in columns if each[1] in (*SORTABLE, "uuid")])
        form = self.random.choice(
            ["= ?", "= ?", "<> ?", "< ?", ">= ?", "> ?", "BETWEEN ? AND ?", "IN (?, ?, ?)"]
        )
        if kind in ("int4", "text") and self.chance(0.15):
            return f"{name} = ANY({self.untyped(kind + '[]')})"
        if kind.startswith("int") and self.chance(0.1):
            return f"{name} {self.random.choice(['=', '<', '>='])} {self.constant('numeric')}"
        text = f"{name} " + re.sub(r"\?", lambda _: self.untyped(kind), form)
        if depth and self.chance(0.25):
            return f"({text} {self.random.choice(['AND', 'OR'])} {self.condition(columns, 0)})"
        return text
