"""What must hold after each round. Only the lists of tables come from `stele source compare`."""

# ruff: noqa: S608

from collections import Counter

from stele.cli.process.exits import Exit
from tests.source.migrations.schema import SECRET
from tests.source.migrations.traced import TABLE as TRACED


def listed(report, member):
    """The tables in a list of compare's report, by the generator's names."""
    return {name.replace('"', "").removeprefix("public.") for name in report[member]}


def check_report(code, report, tables, ledger):
    """Compare is clean. Only an unreadable table, or one that has dropped out, leaves it incomplete."""
    incomplete = listed(report, "not_compared")
    recorded = {each.name for each in ledger.tables() if [*ledger.scan(each.name, limit=1)]}
    not_followed = listed(report, "not_followed")
    keyless = {each.name for each in tables if not each.is_followable}
    assert recorded & keyless <= incomplete, f"a table has dropped out unnoticed: {report}"
    unreadable = {each.name for each in tables if not each.is_readable}
    assert incomplete <= unreadable | not_followed, f"not compared: {report}"
    assert code == (Exit.UNAVAILABLE if incomplete else Exit.OK), f"compare ends with {code}: {report}"
    for table in tables:
        if table.must_be_followed:
            assert table.name not in not_followed, f"{table.name} must be followed: {report}"
        elif not table.is_followable:
            assert table.name in not_followed, f"{table.name} must be listed as not followed: {report}"


def check_rows(database, ledger, round_, report):
    """Each table that is not listed has a ledger table of its own. Returns those by the tables' names."""
    documents = {
        each.name: [document.data for document in ledger.scan(each.name)]
        for each in ledger.tables()
        if not each.name.startswith("_") and each.name != TRACED
    }
    skipped = listed(report, "not_followed") | listed(report, "not_compared")
    tables = [each for each in round_.tables if each.name not in skipped]
    followers = {}
    # A ledger table follows the table of its name. Only the others can follow a renamed table.
    for table in sorted(tables, key=lambda each: each.name.replace(".", "__") not in documents):
        rows, own = _rows(database, table, round_.secret_names), table.name.replace(".", "__")
        found = {
            name: Counter(_row(each, round_.secret_names) for each in documents[name])
            for name in ([own] if own in documents else documents)
        }
        equal = [name for name in found if found[name] == rows]
        assert equal, f"no ledger table has the rows of {table.name}: {_difference(rows, found.get(own))}"
        followers[table.name] = equal[0]
        del documents[equal[0]]
    left = [name for name in documents if documents[name]]
    possible = [each for each in round_.tables if each.name in skipped and each.option in ("", "table")]
    assert len(left) <= len(possible), f"the ledger tables {left} have documents, and follow no table"
    return followers


def _rows(database, table, secret_names):
    columns = [each for each in table.columns if each.name not in secret_names]
    texts = ", ".join(f"{each.name}::text" for each in columns)
    found = database.sql(f"SELECT {texts} FROM {'' if table.is_partitioned else 'ONLY '}{table.name}")
    return Counter(frozenset(zip((each.name for each in columns), row, strict=True)) for row in found)


def _row(document, secret_names):
    return frozenset((name, _text(value)) for name, value in document.items() if name not in secret_names)


def _text(value):
    """As PostgreSQL casts the generator's values to text."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return "{" + ",".join(value) + "}"
    return None if value is None else str(value)


def _difference(rows, documents):
    def shown(some):
        return [{name: text and text[:40] for name, text in each} for each in [*some][:3]]

    documents = documents or Counter()
    return f"only PostgreSQL has {shown(rows - documents)}, only the ledger {shown(documents - rows)}"


def check_secrets(ledger, log):
    export = b"\n".join(ledger.export()).decode()
    assert '"code' in export, "the search must be able to find the contents of documents"
    for what, text in (("the export", export), ("the source's log", log)):
        at = text.find(SECRET)
        assert at < 0, f"{what} has an excluded value: {text[max(at - 300, 0) : at + 100]}"
