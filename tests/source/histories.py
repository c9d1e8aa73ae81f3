"""A database whose triggers record every change, and the comparison of that record with a ledger."""

from collections import defaultdict
from hashlib import md5
from typing import NamedTuple

TABLES = ("accounts", "events")

SCHEMA = """
CREATE SEQUENCE stamps;
CREATE TABLE accounts (id int PRIMARY KEY, stamp int, note text);
CREATE TABLE events (LIKE accounts INCLUDING ALL);
ALTER TABLE accounts REPLICA IDENTITY FULL;
CREATE TABLE record (number serial, name text, id int, stamp int, note text, xid int8 DEFAULT txid_current());

CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    NEW.stamp = nextval('stamps');
    RETURN NEW;
END $$;
-- The row is locked when this runs, so the numbers of one key have the order of its changes.
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF TG_OP = 'DELETE' OR OLD.id <> NEW.id THEN
        INSERT INTO record (name, id) VALUES (TG_TABLE_NAME, OLD.id);
    END IF;
    IF TG_OP <> 'DELETE' THEN
        INSERT INTO record (name, id, stamp, note) VALUES (TG_TABLE_NAME, NEW.id, NEW.stamp, md5(NEW.note));
    END IF;
    RETURN NULL;
END $$;
CREATE FUNCTION large() RETURNS text LANGUAGE sql AS
    'SELECT string_agg(md5(random()::text), '''') FROM generate_series(1, 600)';
"""
SCHEMA += "".join(
    f"""
CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON {each} FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON {each} FOR EACH ROW EXECUTE FUNCTION note();"""
    for each in TABLES
)

# Transactions lock one positive account before one negative account, so they cannot deadlock.
PGBENCH = r"""
\set id random(1, :rows)
\set few random(1, 20)
\set busy random(-3, -1)
\set event random(1, 50)
\set kind random(1, 10)
BEGIN;
\if :kind = 1
    UPDATE accounts SET id = (id + 1000000) % 2000000 WHERE id IN (:id, :id + 1000000);
\elif :kind = 2
    UPDATE accounts SET note = large() WHERE id = :few;
\elif :kind = 3
    UPDATE accounts SET stamp = 0 WHERE id = :few;
\elif :kind = 4
    DELETE FROM events WHERE id = :event;
\elif :kind <= 6
    INSERT INTO events VALUES (:event) ON CONFLICT (id) DO UPDATE SET note = 'again';
\else
    UPDATE accounts SET note = 'first' WHERE id = :id;
    UPDATE accounts SET note = 'second' WHERE id = :id;
\endif
UPDATE accounts SET stamp = 0 WHERE id = :busy;
\if :kind = 10
    ROLLBACK;
\else
    COMMIT;
\endif
"""

DELETED = (None, None)


class Revision(NamedTuple):
    """`state` is the stamp and the hash of the note. `group` is a transaction's id, or a block's number.

    `is_initial`: the revision was copied, or the change may have preceded the source's slot.
    """

    state: tuple[int | None, str | None]
    group: int
    is_initial: bool = False


def recorded(server, initial_changes):
    """The history of each row according to the triggers."""
    found = defaultdict(list)
    for number, name, key, *state, xid in server.sql("SELECT * FROM record ORDER BY number"):
        found[name, str(key)].append(Revision(tuple(state), xid, number <= initial_changes))
    return found


def journaled(changes):
    """The history of each row according to a ledger's changes."""
    found = defaultdict(list)
    for change in changes:
        for each in change.revisions:
            if each.table in TABLES:
                data = each.data or {"stamp": None, "note": None}
                note = data["note"] and md5(data["note"].encode(), usedforsecurity=False).hexdigest()
                revision = Revision((data["stamp"], note), change.seq, is_copied(change))
                found[each.table, each.key].append(revision)
    return found


def is_copied(change):
    """Whether a block has rows that come from a snapshot."""
    return "xid" not in (change.context or {}) and any(each.table in TABLES for each in change.revisions)


def wrong_rows(record, journal):
    """The rows whose history is not: at most one copied state, then every later change once and in order."""
    return sorted(
        row for row in record.keys() | journal.keys() if not _agree(record.get(row, []), journal.get(row, []))
    )


def _agree(record, journal):
    start = len(record) - len(journal)
    if start < 0 or [each.state for each in record[start:]] != [each.state for each in journal]:
        return False
    if any(each.is_initial for each in journal[1:]):
        return False
    if journal and journal[0].is_initial:
        return all(each.is_initial for each in record[: start + 1])
    omitted = record[:start]
    # The ledger cannot delete a row that an interrupted copy has not reached.
    if omitted and omitted[-1].state == DELETED:
        omitted.pop()
    elif not journal:
        return False
    return all(each.is_initial for each in omitted)


def split_transactions(record, journal):
    """The ids of small transactions that are not exactly one block. The histories must agree."""
    blocks, transactions, sizes = defaultdict(set), defaultdict(set), defaultdict(int)
    for row, history in journal.items():
        for truth, found in zip(reversed(record[row]), reversed(history), strict=False):
            if not found.is_initial:
                blocks[truth.group].add(found.group)
                transactions[found.group].add(truth.group)
                sizes[truth.group] += 1
    shared = {xid for each in transactions.values() if len(each) > 1 for xid in each}
    return sorted(shared | {xid for xid, each in blocks.items() if len(each) > 1 and sizes[xid] < 100})
