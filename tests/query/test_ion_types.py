"""Changes through Stele's own API of documents that clients of Amazon QLDB wrote."""

from __future__ import annotations

import pytest

from node.query.codec import codec
from stele.qldb.document import from_json, to_json
from stele.qldb.ion import read_text, write_text
from stele.query.execute.run import Table
from stele.query.plan.statement import plan

JSON = codec("json")


@pytest.mark.parametrize(
    ("before", "change", "after"),
    [
        ('{l:[2020T,"2021T"]}', "UPDATE T AS t REMOVE t.l[0]", '{l:["2021T"]}'),
        ('{l:["x",2020T,2021T]}', "UPDATE T AS t REMOVE t.l[0]", "{l:[2020T,2021T]}"),
        ('{l:[2019T,"2020T",2021T]}', "UPDATE T AS t REMOVE t.l[0], t.l[1]", "{l:[2021T]}"),
        ('{l:[2020T,"2021T"]}', "UPDATE T AS t REMOVE t.l[5]", '{l:[2020T,"2021T"]}'),
        ("{l:[2020T]}", "FROM T AS t INSERT INTO t.l VALUE '2021T' AT 0", '{l:["2021T",2020T]}'),
        ("{l:[2020T]}", "FROM T AS t INSERT INTO t.l VALUE '2021T'", '{l:[2020T,"2021T"]}'),
        ("{a:[{l:[1.0,sym]}]}", "UPDATE T AS t REMOVE t.a[0].l[0]", "{a:[{l:[sym]}]}"),
        ('{l:[{d:2020T},{d:"2020T"}]}', "UPDATE T AS t REMOVE t.l[0]", '{l:[{d:"2020T"}]}'),
        (
            "{l:[{n:1,d:2020T},{n:2,d:sym}]}",
            "FROM T AS t, t.l AS e WHERE e.n = 1 REMOVE e",
            "{l:[{d:sym,n:2}]}",
        ),
        ("{d:2020T,l:[1]}", "UPDATE T AS t SET t.l[0] = 2", "{d:2020T,l:[2]}"),
    ],
)
def test_other_elements_keep_their_types(before: str, change: str, after: str) -> None:
    document = JSON.document(to_json(read_text(before)))
    table = Table(lambda: iter([("k", document)]), lambda _: [("k", document)])
    (found,) = plan(change, ["T"]).changed({"T": table}, ())
    assert write_text(from_json(JSON.stored(found.document))) == after
