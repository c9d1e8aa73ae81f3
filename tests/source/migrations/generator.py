"""Makes the plan of a seed. A seed repeats its steps, but not their timing."""

import random
from contextlib import suppress
from copy import deepcopy

from tests.source.migrations import columns, families, hidden, keys, tables, traced, writes
from tests.source.migrations.schema import ROLE, Column, Impossible, Schema
from tests.source.migrations.steps import Act, Concurrently, Plan, Round, Transaction

ROUNDS = 3
MIGRATIONS_PER_ROUND = 4
_ATTEMPTS_MAX = 100
_OPERATIONS = (
    writes.OPERATIONS | columns.OPERATIONS | keys.OPERATIONS | tables.OPERATIONS | families.OPERATIONS
)
_OUTSIDE_TRANSACTIONS = (writes.vacuum, columns.add_label)


def plan_of(seed):
    schema, name = Schema(random.Random(seed)), f"seed{seed}"
    chance = schema.chance
    statements, options = _first_tables(schema)
    tracer = traced.Tracer(random.Random(seed))
    statements += traced.CREATE
    options += [f"--exclude={traced.TABLE}.password_hash", f"--include={traced.TABLE}.api_token"]
    rounds = [_ended(schema, [Transaction(statements), *_first_copy(schema)])]
    hidden_at = chance.randrange(ROUNDS) if seed % 2 else None
    for number in range(ROUNDS):
        steps = tracer.among(_migrations(schema))
        if number == hidden_at:
            victim = _victim(schema, steps)
            # A rewrite that the source has not yet seen would make harmless DDL look like a conversion.
            rounds.append(_ended(schema, [*steps, Act("catch up")]))
            change = hidden.CHANGES[seed // 2 % len(hidden.CHANGES)]
            steps = [Act(chance.choice(["start", "go on"]), 0.5), *change(schema, victim, name)]
            steps += [*hidden.cover(schema, victim), _pause(schema)]
        rounds.append(_ended(schema, steps, has_hidden_change=number == hidden_at))
    return Plan(name, "postgres" if chance.random() < 0.25 else ROLE, options, rounds)


def _ended(schema, steps, *, has_hidden_change=False):
    if schema.has_renamed_secret:  # Compare does not wait until a running source has seen the name.
        steps = [*steps, Act("catch up")]
    schema.end_round()
    return Round(steps, deepcopy(schema.roots()), frozenset(schema.secret_names), has_hidden_change)


def _first_tables(schema):
    """The statements that create them, and the options of the source."""
    chance, options = schema.chance, ["--table=public.*"]
    statements = [*columns.CREATE_TYPES, keys.CREATE_DROP_KEY]

    def add(name, *, has_secret=False, key=(0,), **traits):
        table = schema.new_table(name, tables.new_columns(schema, has_secret=has_secret), **traits)
        if table.option == "exclude-table":
            table.columns.append(Column("cookie", "text"))
            for each in table.columns:
                each.is_secret = each.type == "text"
        statements.extend(tables.created(schema, table, key))
        options.extend(
            [f"--{table.option}={name}"] * bool(table.option) + [f"--exclude={name}.card"] * has_secret
        )
        return table

    add("customers", has_secret=True)
    add("orders")
    root = add("payments", has_secret=chance.random() < 0.6, is_partitioned=True)
    statements += [*families.new_partition(schema, root), *families.new_partition(schema, root)]
    if chance.random() < 0.35:
        add("log", key=(), option="insert-only")
    if chance.random() < 0.35:
        add("sessions", option="exclude-table")
    if chance.random() < 0.25:
        statements += ["CREATE SCHEMA billing", f"GRANT USAGE ON SCHEMA billing TO {ROLE}"]
        named = add("billing.bills", option="table")
        statements += families.new_child(schema, named, "billing.old_bills", "unnamed")
    if chance.random() < 0.35:
        statements += tables.create(schema)
    return statements, options


def _first_copy(schema):
    """Only writes, because the options name tables and columns that the first start must find."""
    steps = [Act("start"), Act("await snapshot"), _writers(schema)]
    return steps + schema.chance.choice([[], [Act("kill")]]) + [Act("catch up")]


def _migrations(schema):
    """Migrations with the source running, stopped, or killed among them."""
    chance = schema.chance
    mode = chance.choice(["running", "stopped", "killed"])
    steps = [Act("stop")] if mode == "stopped" else [Act("start", chance.choice([0, 0.5]))]
    for _ in range(MIGRATIONS_PER_ROUND):
        for transaction in _migration(schema):
            steps.append(transaction)
            if mode != "stopped" and chance.random() < 0.15:
                steps.append(_pause(schema))
        if chance.random() < 0.3:
            steps.append(_writers(schema))
        if refusing := [each for each in schema.tables if each.may_refuse_updates]:
            steps.append(
                Transaction(writes.change_rows(schema, chance.choice(refusing)), may_be_refused=True)
            )
        if mode != "stopped":
            steps.append(_pause(schema))
        if mode == "killed" and chance.random() < 0.6:
            steps += [Act("kill"), Act(chance.choice(["start", "start", "go on"]), chance.uniform(0, 0.3))]
        if chance.random() < 0.04:
            steps.append(Act("compare"))
    return steps


def _pause(schema):
    """Often into a reconcile, which the next step then interrupts."""
    if schema.chance.random() < 0.5:
        return Act("await snapshot", schema.chance.uniform(0, 0.15))
    return Act("go on", schema.chance.uniform(0, 0.4))


def _operation(schema, *, is_in_transaction=False):
    for _ in range(_ATTEMPTS_MAX):
        (operation,) = schema.chance.choices([*_OPERATIONS], [*_OPERATIONS.values()])
        if not (is_in_transaction and operation in _OUTSIDE_TRANSACTIONS):
            with suppress(Impossible):
                return operation(schema)
    raise AssertionError("no operation applies")


def _migration(schema):
    """One operation, a statement or all at a time; or several operations in one transaction."""
    draw = schema.chance.random()
    if draw < 0.4:
        return [Transaction([each]) for each in _operation(schema)]
    count = 1 if draw < 0.75 else 3
    statements = [each for _ in range(count) for each in _operation(schema, is_in_transaction=count > 1)]
    return [Transaction(statements)] if statements else []


def _writers(schema):
    """Each session has tables of its own. Transactions stay open for a moment, so that they overlap."""
    tops = [each for each in schema.tables if each.parent is None]
    sessions = []
    for table in schema.chance.sample(tops, min(len(tops), 3)):
        session = []
        for _ in range(3):
            sleep = f"SELECT pg_sleep({schema.chance.uniform(0, 0.04):.3f})"
            session.append(
                Transaction([*writes.write_to(schema, table), sleep, *writes.write_to(schema, table)])
            )
        sessions.append(session)
    return Concurrently(sessions)


def _victim(schema, steps):
    """A followed table, to which the steps now give rows."""
    followed = [each for each in schema.roots() if each.must_be_followed and not each.option]
    if fitting := [each for each in followed if each.members or not each.is_partitioned]:
        table = schema.chance.choice(fitting)
        steps.append(Transaction(writes.insert_into(schema, table)))
        if schema.chance.random() < 0.5:  # A rewrite that the source has seen explains nothing later.
            steps.append(Transaction([f"VACUUM FULL {table.name}"]))
    else:
        table = schema.new_table(schema.name("t"), tables.new_columns(schema))
        steps.append(Transaction(tables.created(schema, table, (0,))))
    return table
