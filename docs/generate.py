"""Copy the manual to build/docs. With `update`, first rewrite the reference pages from the code.

A reference page is written by hand down to its marker, and generated below it. `make docs` does not update
the pages: CI runs it before the test that looks for stale pages.
"""

from __future__ import annotations

import argparse
import ast
import dataclasses
import inspect
import json
import re
import shutil
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from cyclopts import App, Argument

import node
from docs.markup import bullets, code, link, prose, table
from docs.python_api import python
from node import telemetry
from node.api.edge.openapi import build_document
from node.api.v1.routes import ROUTES
from node.cli.main import app as steled
from node.config import Config
from node.problems import CATALOGUE
from stele.cli.main import build_app

MANUAL = Path(__file__).parent
COMMAND = ".venv/bin/python -m docs.generate update"
MARKER = f"<!-- The rest of this page is generated. Edit the code, and run `{COMMAND}`. -->"
SETTINGS = {each.name for each in dataclasses.fields(Config)}
SHARED_USES_MIN = 3
# A command links to an earlier command's description of an argument only if that is this long.
LINKED_WORDS_MIN = 8
# A route names a group only if it can return every error of the group.
ERROR_GROUPS = {
    "general": (
        "bad-request invalid-parameter unknown-parameter cross-origin internal-error overloaded no-leader "
        "not-a-member"
    ),
    "access": "unauthenticated forbidden rate-limited log-key-missing provider-unreachable",
    "ledger": "invalid-name ledger-unknown ledger-replaced read-log-failed",
    "table": "table-unknown table-dropped",
    "header": "invalid-header bad-precondition",
    "body": "unsupported-encoding invalid-utf8 incomplete-body body-too-large",
    "JSON": "invalid-json duplicate-member invalid-number nesting-too-deep not-an-object",
    "write": (
        "clock-off disk-space-short quota-exceeded upgrade-incomplete outcome-unknown shutting-down "
        "client-gone"
    ),
    "state": "ledger-importing ledger-read-only",
    "rules": "write-once unique-violation approval-required constraint-violation index-value-too-large",
    "idempotency": "idempotency-key-reused idempotency-key-expired",
    "proof": "cosigners-unknown not-sealed not-cosigned",
    "read": "block-unknown not-caught-up",
    "session": "session-unknown session-expired transaction-too-large",
}
# The page says once that the routes below this path take `ledger_id`, and can return these errors.
LEDGER_PATH = "/v1/ledgers/{ledger}/"
LEDGER_GROUPS = ("general", "access", "ledger")
# Only Stele's own commands and nodes send these requests. The page lists them without details.
INNER_ROUTES = (
    "POST /v1/ledgers/{ledger}/query/signatures",
    "GET /v1/ledgers/{ledger}/erasures/{seq}/replica",
    "POST /v1/ledgers/{ledger}/locks",
    "PUT /v1/ledgers/{ledger}/move",
    "POST /v1/ledgers/{ledger}/import/qldb",
    "POST /v1/cluster/keys",
    "GET /v1/cluster/keys/held",
    "POST /v1/backup",
    "POST /v1/backup/comparison",
    "PUT /v1/backup/archiver",
    "DELETE /v1/backup/archiver",
    "POST /v1/backup/segments",
)
INHERITED_MEMBERS_MIN = 4
Json = dict[str, Any]


class Entry(NamedTuple):
    """An option, parameter, header or schema member, as Markdown."""

    name: str
    meaning: str
    type: str = ""

    def __str__(self) -> str:
        start = f"{self.name} ({self.type})" if self.type else self.name
        return f"{start}: {self.meaning}" if self.meaning else start


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", nargs="?", choices=["update"])
    if parser.parse_args().action == "update":
        for name in REFERENCES:
            path_of(name).write_text(regenerated(name), encoding="utf-8", newline="\n")
    target = MANUAL.parent / "build" / "docs"
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(MANUAL, target, ignore=shutil.ignore_patterns("*.py", "__pycache__"))


def path_of(name: str) -> Path:
    return MANUAL / "reference" / f"{name}.md"


def regenerated(name: str) -> str:
    """The text that a reference page should have."""
    introduction, marker, _ = path_of(name).read_text(encoding="utf-8").partition(MARKER)
    if not marker:
        raise ValueError(f"{path_of(name)} lacks the line {MARKER}")
    return introduction + "\n\n".join([MARKER, *filter(None, REFERENCES[name]())]) + "\n"


def repeated(entries: Iterable[Entry]) -> list[Entry]:
    """The entries to describe once. Each name keeps only its most frequent meaning."""
    by_name: dict[str, Entry] = {}
    for entry, uses in Counter(entries).most_common():
        if entry.meaning and uses >= SHARED_USES_MIN:
            by_name.setdefault(entry.name, entry)
    return sorted(by_name.values())


def listing(title: str, entries: list[Entry], shared: list[Entry], heading: str) -> Iterator[str]:
    """Entries with a meaning of their own form a list. The `shared` entries link to `heading`."""
    explained = [each for each in entries if each.meaning and each not in shared]
    brief = [
        link(each.name, heading) if each in shared else str(each) for each in entries if each not in explained
    ]
    if entries:
        yield f"{title}: {', '.join(brief)}".strip()
        yield bullets(map(str, explained))


def routes() -> Iterator[str]:
    document = build_document(ROUTES, version=node.__version__)
    tags: dict[str, dict[str, Json]] = defaultdict(dict)
    inner: dict[str, Json] = {}
    all_parameters: list[Entry] = []
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            request = f"{method.upper()} {path}"
            if request in INNER_ROUTES:
                inner[request] = operation
                continue
            tags[operation["tags"][0].capitalize()][request] = operation
            all_parameters += parameters(operation, "query") + parameters(operation, "header")
    shared = repeated(all_parameters)
    sections = [*tags, "Inner routes", "Shared parameters and headers", "Error groups", "Schemas"]
    yield ",\n".join(link(each, each) for each in sections)
    for tag, operations in tags.items():
        yield f"## {tag}"
        for request, operation in operations.items():
            yield from route(request, operation, shared)
    yield "## Inner routes"
    yield "Stele's own commands and nodes send these requests. A node's `/docs` has their details."
    yield bullets(f"`{request}` ({permission(each)}): {each['summary']}." for request, each in inner.items())
    yield "## Shared parameters and headers"
    yield bullets(map(str, shared))
    yield "## Error groups"
    yield table(("group", "errors"), [(name, code(slugs.split())) for name, slugs in ERROR_GROUPS.items()])
    yield from schemas(used_schemas(tags, document["components"]["schemas"]))


def used_schemas(operations: object, by_name: dict[str, Json]) -> dict[str, Json]:
    """The schemas that the operations refer to, directly or through other schemas."""
    used: dict[str, Json] = {}
    waiting = [operations]
    while waiting:
        for name in re.findall(r"#/components/schemas/(\w+)", json.dumps(waiting.pop())):
            if name not in used:
                used[name] = by_name[name]
                waiting.append(used[name])
    return used


def permission(operation: Json) -> str:
    return f"permission `{operation.get('x-permission', 'public')}`"


def route(request: str, operation: Json, shared: list[Entry]) -> Iterator[str]:
    yield f"### {operation['summary']}"
    yield f"`{request}` ({permission(operation)})"
    yield prose(operation.get("description"))
    is_of_ledger = LEDGER_PATH in request
    query = parameters(operation, "query")
    if is_of_ledger:
        if all(each.name != "`ledger_id`" for each in query):
            yield "It does not take `ledger_id`."
        query = [each for each in query if each.name != "`ledger_id`"]
    yield from listing("Query", query, shared, "Shared parameters and headers")
    yield from listing("Headers", parameters(operation, "header"), shared, "Shared parameters and headers")
    if "requestBody" in operation:
        yield f"Body: {content(operation['requestBody'])}"
    problems: list[str] = []
    for status, response in operation["responses"].items():
        if status < "400":
            yield f"**{status}** {prose(response['description'])} {content(response)}".strip()
        else:
            problems += re.findall(r"(?:^|; )([a-z0-9-]+):", response["description"])
    groups: list[str] = []
    for name, slugs in ERROR_GROUPS.items():
        if set(slugs.split()) <= set(problems):
            if not (is_of_ledger and name in LEDGER_GROUPS):
                groups.append(link(name, "Error groups"))
            problems = [each for each in problems if each not in slugs.split()]
    if groups or problems:
        yield "Errors: " + ", ".join(groups + [f"`{each}`" for each in problems])


def parameters(operation: Json, place: str) -> list[Entry]:
    return [
        member(each["name"], each["schema"], each.get("description"), required=each.get("required", False))
        for each in operation.get("parameters", ())
        if each["in"] == place
    ]


def schemas(by_name: dict[str, Json]) -> Iterator[str]:
    shared = repeated(each for schema in by_name.values() for each in members(schema).values())
    yield "## Schemas"
    yield "### Shared members"
    yield bullets(map(str, shared))
    yield "### Schemas by name"
    for name, schema in sorted(by_name.items()):
        yield f"#### Schema {name}"
        yield prose(schema.get("description"))
        entries = members(schema)
        if base := base_of(name, by_name):
            entries = {key: each for key, each in entries.items() if key not in members(by_name[base])}
            yield f"It has the members of {type_of({'$ref': base})}{', and these:' if entries else '.'}"
        required = [each for key, each in entries.items() if key in schema.get("required", ())]
        optional = [each for each in entries.values() if each not in required]
        yield from listing("Required", required, shared, "Shared members")
        yield from listing("Optional", optional, shared, "Shared members")


def base_of(name: str, by_name: dict[str, Json]) -> str | None:
    """The largest other schema whose members this schema repeats. Of equal schemas, the first is the base."""

    def facts(key: str) -> set[tuple[Entry, bool]]:
        required = by_name[key].get("required", ())
        return {(entry, each in required) for each, entry in members(by_name[key]).items()}

    own = facts(name)
    others = {key: facts(key) for key in sorted(by_name)}
    bases = [
        key
        for key, theirs in others.items()
        if len(theirs) >= INHERITED_MEMBERS_MIN and (theirs < own or (theirs == own and key < name))
    ]
    return max(bases, key=lambda key: len(others[key]), default=None)


def members(schema: Json) -> dict[str, Entry]:
    properties = schema.get("properties", {})
    return {key: member(key, value, value.get("description")) for key, value in properties.items()}


def member(name: str, schema: Json, description: str | None, *, required: bool = False) -> Entry:
    facts = [] if type_of(schema) == "string" else [type_of(schema)]
    if required:
        facts.append("required")
    elif schema.get("default") not in (None, "", [], {}):
        facts.append(f"default `{json.dumps(schema['default'])}`")
    return Entry(f"`{name}`", prose(description), ", ".join(facts))


def content(body: Json) -> str:
    return " or ".join(
        type_of(each.get("schema", {})) + ("" if media == "application/json" else f" (`{media}`)")
        for media, each in body.get("content", {}).items()
    )


def type_of(schema: Json) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#schema-{name.lower()})"
    if choices := schema.get("anyOf", schema.get("oneOf")):
        return " or ".join(map(type_of, choices))
    if schema.get("items"):
        return f"array of {type_of(schema['items'])}"
    return code(schema.get("enum", ())) or str(schema.get("type", "any"))


def errors() -> Iterator[str]:
    rows = (
        (str(kind.status), f"`{slug}`", prose(kind.title), "yes" if kind.retryable else "")
        for slug, kind in CATALOGUE.items()
    )
    yield table(("status", "type", "meaning", "retryable"), sorted(rows))


def arguments(app: App) -> list[Argument]:
    if app.default_command is None:
        return []
    return [each for each in app.assemble_argument_collection(parse_docstring=True) if each.show]


def meaning(argument: Argument) -> str:
    """An argument's help text, with its choices and default."""
    parts = [prose(argument.parameter.help)]
    default = argument.field_info.default
    if choices := argument.get_choices():
        parts.append(f"One of {code(choices)}.")
    if argument.required:
        parts.append("Required.")
    elif isinstance(default, Path) and not default.is_absolute():
        parts.append(f"Default: `{default.as_posix()}`.")
    elif isinstance(default, str | int | float) and default != "":
        parts.append(f"Default: `{json.dumps(default)}`.")
    if argument.parameter.env_var:
        parts.append(f"Environment: {code(argument.parameter.env_var)}.")
    return " ".join(parts)


def options(shown: list[Argument]) -> list[Entry]:
    """The arguments, without what the usage line and the page's introduction say."""
    entries = []
    for each in shown:
        text = meaning(each).replace("Default: `false`.", "")
        if each.index is not None:
            text = text.replace("Required.", "")
        if text.strip() or each.index is None or len(each.names) > 1:
            entries.append(Entry(code(each.names), text.strip()))
    return entries


def subcommands(name: str, app: App) -> dict[str, App]:
    # Sorted, because the order of registration can depend on the order of imports.
    return {f"{name} {each}": app[each] for each in sorted(app) if not each.startswith("-")}


def commands(name: str, app: App) -> Iterator[tuple[str, App]]:
    """A command and all commands below it."""
    yield name, app
    for title, child in subcommands(name, app).items():
        yield from commands(title, child)


def cli() -> Iterator[str]:
    stele = build_app()
    common = options(arguments(stele["whoami"]))
    serve = options(setting_arguments())
    apps = dict([*commands("stele", stele), *commands("steled", steled)])
    # Positional and required arguments stay with their command, where the reader cannot miss them.
    shown = [each for app in apps.values() for each in arguments(app)]
    optional = [each for each in shown if each.index is None and not each.required]
    shared = repeated(each for each in options(optional) if each not in common + serve)
    yield "## Common options"
    yield bullets(map(str, common))
    yield "## Shared options"
    yield "A command takes one of these options only if it lists that option."
    yield bullets(map(str, shared))
    homes = dict.fromkeys(shared, "Shared options") | dict.fromkeys(common, "Common options")
    for name, app in apps.items():
        yield from command(name, app, homes, serve if name.startswith("steled") else common)


def description(app: App) -> str:
    return prose(re.split(r"Parameters\s+-{4,}", inspect.cleandoc(app.help))[0])


def command(name: str, app: App, homes: dict[Entry, str], common: list[Entry]) -> Iterator[str]:
    """The section of one command. It omits the `common` options, which for `steled` are the settings.

    `homes` maps each option that is already described to its heading, and gains this command's long options.
    """
    yield f"{'###' if name.count(' ') > 1 else '##'} {name}"
    yield description(app)
    shown = arguments(app)
    if any(each.index is not None for each in shown):
        words = [
            each.name.lstrip("-").upper() if each.required else f"[{each.name.lstrip('-').upper()}]"
            for each in shown
            if each.index is not None
        ]
        yield f"`{' '.join([name, *words])}`"
    entries = options(shown)
    # A few equal options are a coincidence, such as the ports of `steled init`.
    takes_common = sum(each in common for each in entries) > len(common) / 2
    if takes_common:
        entries = [each for each in entries if each not in common]
    links = [link(each.name, homes[each]) for each in entries if each in homes]
    items = [str(each) for each in entries if each not in homes]
    for each in options([each for each in shown if not each.required or each.index is not None]):
        if each in entries and len(each.meaning.split()) >= LINKED_WORDS_MIN:
            homes.setdefault(each, name)
    if takes_common and name.startswith("steled"):
        links.append("[settings](settings.md)")
    if links:
        items.append(", ".join(links))
    yield bullets(items)
    if app.default_command and not takes_common and name.startswith("stele "):
        yield "It takes no further options."
    if children := subcommands(name, app):
        yield "Commands: " + ", ".join(link(title.split()[-1], title) for title in children)


def setting_arguments() -> list[Argument]:
    return [each for each in arguments(steled["serve"]) if each.field_info.name in SETTINGS]


def settings() -> Iterator[str]:
    shown = setting_arguments()
    yield ",\n".join(link(name, name) for name in sorted(each.field_info.name for each in shown))
    for each in shown:
        yield f"## {each.field_info.name}"
        yield meaning(each)


def metrics() -> Iterator[str]:
    """Most gauges need a running node, so they are read from the source."""
    types = {each.name: each.type for each in telemetry.Metrics().registry.collect()}
    rows = []
    for each in ast.walk(ast.parse(inspect.getsource(telemetry))):
        match list(ast.iter_child_nodes(each))[isinstance(each, ast.Call) :]:
            case [ast.Constant(str(name)), ast.Constant(str(text)), *rest] if name.startswith("stele_"):
                kind = types.get(name, "gauge")
                third = ast.walk(rest[0]) if rest else iter(())
                constants = [item.value for item in third if isinstance(item, ast.Constant)]
                labels = code(item for item in constants if isinstance(item, str))
                rows.append((f"`{name}{'_total' if kind == 'counter' else ''}`", kind, labels, prose(text)))
    yield table(("metric", "type", "labels", "meaning"), sorted(rows))


REFERENCES = {each.__name__: each for each in (routes, errors, cli, settings, metrics, python)}


if __name__ == "__main__":
    main()
