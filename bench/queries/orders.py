"""A shop's tables, and statements whose answers stay small as the tables grow."""

# ruff: noqa: S608

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

_START = datetime(2026, 1, 1, tzinfo=UTC)
_STATUSES = ("paid", "open", "paid", "sent")

DEFINITIONS = (
    "CREATE TABLE customers (id int PRIMARY KEY, email text NOT NULL UNIQUE, name text)",
    """CREATE TABLE orders (id int PRIMARY KEY, customer_id int NOT NULL REFERENCES customers, status text,
    created timestamptz NOT NULL, amount int, edits int)""",
    "CREATE TABLE lines (order_id int, position int, quantity int, PRIMARY KEY (order_id, position))",
    "CREATE TABLE notes (id int PRIMARY KEY, note text)",
    *(f"CREATE INDEX ON orders ({column})" for column in ("customer_id", "status", "created")),
)

_JOINED = "SELECT o.*, c.* FROM orders o JOIN customers c ON c.id = o.customer_id ORDER BY"
_EMAIL = "c.email = 'c7@example.com'"
_EDIT = "UPDATE orders o SET edits = o.edits + 1 FROM"
_HISTORY = "SELECT h.metadata.id FROM history(orders) h"

BY_KEY = "SELECT * FROM orders WHERE id = 77"
PAGES = {
    "`EXISTS`": "SELECT EXISTS (SELECT * FROM orders)",
    "a page after a row": """SELECT * FROM orders WHERE (created, id) > ('2026-01-01 05:00Z', 300)
        ORDER BY created, id LIMIT 20""",
    "a page by an index and the key": "SELECT * FROM orders ORDER BY created DESC, id DESC LIMIT 20",
    "`min` with `max`": "SELECT min(created), max(created) FROM orders",
    "an admin page with a join": f"{_JOINED} o.created DESC, o.id DESC LIMIT 100",
    "an admin page by the joined table": f"{_JOINED} c.email, o.id DESC LIMIT 100",
    "a filter outside a subquery": "SELECT * FROM (SELECT * FROM orders) x WHERE id = 77",
    "a filter outside `WITH`": "WITH x AS (SELECT * FROM orders) SELECT * FROM x WHERE id = 77",
    "a page of `UNION ALL`": """SELECT id FROM orders UNION ALL SELECT id FROM customers
        ORDER BY id DESC LIMIT 5""",
    "a common value, by time": "SELECT * FROM orders WHERE status = 'paid' ORDER BY created DESC LIMIT 20",
    "a common value, by key": "SELECT * FROM orders WHERE status = 'paid' ORDER BY id DESC LIMIT 20",
    "a common value in one hour": """SELECT * FROM orders WHERE status = 'paid'
        AND created >= '2026-01-01 05:00Z' AND created < '2026-01-01 06:00Z'""",
    "`EXISTS` of one customer": f"""SELECT * FROM orders o
        WHERE EXISTS (SELECT 1 FROM customers c WHERE c.id = o.customer_id AND {_EMAIL})""",
    "a join with `VALUES`": "SELECT o.* FROM orders o JOIN (VALUES (5), (6)) v (id) ON v.id = o.id",
    "a filtered `LEFT JOIN`": f"""SELECT o.* FROM orders o LEFT JOIN customers c ON c.id = o.customer_id
        WHERE {_EMAIL}""",
    "a grouped page": """SELECT c.id, c.name, count(o.id) FROM customers c
        LEFT JOIN orders o ON o.customer_id = c.id GROUP BY c.id ORDER BY c.id LIMIT 20""",
    "a range of a composite key": "SELECT * FROM lines WHERE order_id = 7 AND position >= 1",
    "a list of tuples": "SELECT * FROM lines WHERE (order_id, position) IN ((7, 0), (8, 1), (9, 2))",
}
OTHERS = {
    "`history()`, the newest ten": f'{_HISTORY} ORDER BY h.metadata."txTime" DESC LIMIT 10',
    "`history()` since a time": f"""{_HISTORY} WHERE h.metadata."txTime" > '{{filled}}'""",
    "`INSERT … WHERE NOT EXISTS`": """INSERT INTO notes SELECT 0, 'none'
        WHERE NOT EXISTS (SELECT 1 FROM orders WHERE status = 'paid')""",
    "`UPDATE … FROM` a table": f"{_EDIT} customers c WHERE c.id = o.customer_id AND {_EMAIL}",
    "`UPDATE … FROM (VALUES …)`": f"{_EDIT} (VALUES (5), (6)) v (id) WHERE v.id = o.id",
    "a page without an index": "SELECT * FROM orders o ORDER BY o.amount DESC, o.id DESC LIMIT 100",
    "that page with a join": f"{_JOINED} o.amount DESC, o.id DESC LIMIT 100",
}
"""`{filled}` is the time before the RECENT_EDITS. The last two statements must read all orders."""
RECENT_EDITS = [f"UPDATE orders SET edits = 1 WHERE id = {number}" for number in range(10)]


def rows_of(table: str, orders: int) -> Iterator[tuple[str, dict[str, object]]]:
    """The keys and rows of a table. A customer has ten orders, and the first tenth of them three lines."""
    for number in range({"customers": orders // 10, "orders": orders, "lines": orders // 10 * 3}[table]):
        if table == "customers":
            yield str(number), {"id": number, "email": f"c{number}@example.com", "name": f"Name {number}"}
        elif table == "lines":
            order, position = divmod(number, 3)
            yield f"{order},{position}", {"order_id": order, "position": position, "quantity": 1}
        else:
            links = {"id": number, "customer_id": number % (orders // 10), "status": _STATUSES[number % 4]}
            created = _START + timedelta(minutes=number)
            yield str(number), links | {"created": created, "amount": number * 7_919 % 10_007, "edits": 0}
