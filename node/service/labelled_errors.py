"""Puts labels into the errors that the leader reports by stored names, for PostgreSQL's dialect."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from node.problems import Problem
from stele.query.syntax.schema import path_of
from stele.rules.sql import label_texts
from storage.view import View


@contextmanager
def labelled(view: View, is_postgres: bool) -> Iterator[None]:
    """Add labels to a Problem that the block raises, if the statement is in PostgreSQL's dialect."""
    try:
        yield
    except Problem as problem:
        if is_postgres:
            add_labels(problem, view)
        raise


def add_labels(problem: Problem, view: View) -> None:
    """Replace the stored names in a violation's members by labels. Its message gets both names."""
    members = problem.members
    info = view.table(members["table"]) if members.get("table") else None
    if info is None or (sql := info.entry.sql) is None:
        return
    members["table"] = info.entry.label
    column, index = "".join(path_of(members.get("field") or "")[:1]), members.get("constraint") or ""
    if sql.column(column).label:
        members["field"] = sql.column_label(column)
    if sql.index(index).label:
        members["constraint"] = sql.index_label(index)
    if labels := label_texts(info.name, sql):
        problem.detail += f" (PostgreSQL's dialect knows {', '.join(labels)})"
