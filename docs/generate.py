"""Copy the manual to build/docs, filling in each `<!-- generated: NAME -->`."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import json
import re
import shutil
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any

from cyclopts import App, Argument

import node
from node import telemetry
from node.api.edge.openapi import build_document
from node.api.v1.routes import ROUTES
from node.cli.main import app as steled
from node.config import Config
from node.problems import CATALOGUE
from stele.cli.main import build_app

PACKAGES = (
    "stele.client",
    "stele.verify",
    "stele.load",
    "stele.journal",
    "stele.encryption",
    "stele.sql",
    "stele.hardware",
)
SETTINGS = {each.name for each in dataclasses.fields(Config)}
Json = dict[str, Any]


def main() -> None:
    source = Path(__file__).parent
    target = source.parent / "build" / "docs"
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.py", "__pycache__"))
    for page in target.rglob("*.md"):
        page.write_text(filled(page.read_text(encoding="utf-8")), encoding="utf-8")


def filled(markdown: str) -> str:
    """Fill in the references of one page."""
    references = {each.__name__: each for each in (routes, errors, cli, settings, metrics, python)}
    return re.sub(r"<!-- generated: (\w+) -->", lambda name: "\n\n".join(references[name[1]]()), markdown)


def prose(text: str | None) -> str:
    """A docstring as Markdown, with `<name>` and `*` escaped outside code."""
    parts = re.split(r"(`[^`]*`|^    .*)", inspect.cleandoc(text or ""), flags=re.MULTILINE)
    parts[::2] = [each.replace("<", "&lt;").replace("*", r"\*") for each in parts[::2]]
    return "".join(parts)


def code(names: Iterable[object]) -> str:
    return ", ".join(f"`{each}`" for each in names)


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A Markdown table; empty without rows."""
    body = [[" ".join(cell.split()).replace("|", r"\|") for cell in row] for row in rows]
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *body)) if body else ""


def routes() -> Iterator[str]:
    document = build_document(ROUTES, version=node.__version__)
    tags: dict[str, list[str]] = defaultdict(list)
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            tags[operation["tags"][0]] += route(f"{method.upper()} {path}", operation)
    for tag, parts in tags.items():
        yield f"## {tag.capitalize()}"
        yield from parts
    yield "## Schemas"
    for name, schema in sorted(document["components"]["schemas"].items()):
        yield f"#### Schema {name}"
        yield prose(schema.get("description"))
        rows = [
            member(key, value, key in schema.get("required", ()), value.get("description"))
            for key, value in schema.get("properties", {}).items()
        ]
        yield table(("member", "type", "meaning"), rows)


def route(request: str, operation: Json) -> Iterator[str]:
    yield f"### {operation['summary']}"
    yield f"`{request}` (permission `{operation.get('x-permission', 'public')}`)"
    yield prose(operation.get("description"))
    for place in ("query", "header"):
        rows = [
            member(each["name"], each["schema"], each.get("required", False), each.get("description"))
            for each in operation.get("parameters", ())
            if each["in"] == place
        ]
        yield table((place, "type", "meaning"), rows)
    if "requestBody" in operation:
        yield f"Body: {content(operation['requestBody'])}"
    problems: list[str] = []
    for status, response in operation["responses"].items():
        if status < "400":
            yield f"**{status}** {prose(response['description'])} {content(response)}"
        else:
            problems += re.findall(r"(?:^|; )([a-z0-9-]+):", response["description"])
    yield f"<small>[Errors](errors.md): {', '.join(problems)}</small>"


def member(name: str, schema: Json, required: bool, description: str | None) -> tuple[str, str, str]:
    default = f", default `{json.dumps(schema['default'])}`" if "default" in schema else ""
    return f"`{name}`", type_of(schema) + (", required" if required else default), prose(description)


def content(body: Json) -> str:
    return " or ".join(
        f"{type_of(each.get('schema', {}))} (`{media}`)" for media, each in body.get("content", {}).items()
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
    elif isinstance(default, str | int | float) and default != "":
        parts.append(f"Default: `{json.dumps(default)}`.")
    if argument.parameter.env_var:
        parts.append(f"Environment: {code(argument.parameter.env_var)}.")
    return " ".join(parts)


def options(app: App) -> list[tuple[str, str]]:
    return [(code(each.names), meaning(each)) for each in arguments(app)]


def cli() -> Iterator[str]:
    stele = build_app()
    common = options(stele["whoami"])
    yield "## Common options"
    yield table(("option", "meaning"), common)
    yield from command("stele", stele, common, "[Common options](#common-options)")
    serve = [(code(each.names), meaning(each)) for each in setting_arguments()]
    yield from command("steled", steled, serve, "[Settings](settings.md)")


def command(name: str, app: App, common: list[tuple[str, str]], link: str) -> Iterator[str]:
    """A command and its subcommands. `link` stands for the `common` options."""
    yield f"{'###' if name.count(' ') > 1 else '##'} {name}"
    yield prose(re.split(r"Parameters\s+-{4,}", app.help)[0])
    if app.default_command is not None:
        words = [
            each.name.lstrip("-").upper() if each.required else f"[{each.name.lstrip('-').upper()}]"
            for each in arguments(app)
            if each.index is not None
        ]
        yield f"`{' '.join([name, *words])} [OPTIONS]`"
    rows = options(app)
    shared = [row for row in rows if row in common]
    # A few equal options are a coincidence, such as the ports of `steled init`.
    if len(shared) > len(common) / 2:
        rows = [row for row in rows if row not in shared] + [("…", link)]
    yield table(("argument", "meaning"), rows)
    for each in app:
        if not each.startswith("-"):
            yield from command(f"{name} {each}", app[each], common, link)


def setting_arguments() -> list[Argument]:
    return [each for each in arguments(steled["serve"]) if each.field_info.name in SETTINGS]


def settings() -> Iterator[str]:
    for each in setting_arguments():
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


def python() -> Iterator[str]:
    for package in map(import_module, PACKAGES):
        yield f"## {package.__name__}"
        for name in sorted(package.__all__):
            value = getattr(package, name)
            yield f"### {name}"
            yield from definition(name, value)
            if inspect.isclass(value):
                bases = [each for each in value.__mro__ if each.__module__.startswith("stele.")]
                for key in sorted({key for base in bases for key in vars(base) if not key.startswith("_")}):
                    found = getattr(value, key)
                    if callable(found) or isinstance(found, property):
                        yield f"#### {name}.{key}"
                        yield from definition(key, inspect.unwrap(found) if name == "Ledger" else found)


def definition(name: str, value: Any) -> Iterator[str]:
    """The signature and docstring of an exported name or a member."""
    if isinstance(value, property):
        line = f"{name}: {inspect.get_annotations(value.fget or object).get('return', 'Any')}"
    elif inspect.isclass(value) and issubclass(value, BaseException):
        line = f"class {name}({', '.join(each.__name__ for each in value.__bases__)})"
    elif inspect.isclass(value) and value.__module__ != "datetime":
        line = signature(f"class {name}", value)
    elif inspect.isroutine(value):
        is_async = inspect.iscoroutinefunction(value) or inspect.isasyncgenfunction(value)
        line = signature(f"{'async ' if is_async else ''}def {name}", value)
        if not is_async and hasattr(value, "__wrapped__"):  # A blocking client's iterator.
            line = re.sub(r"-> AsyncGenerator\[(?:list\[(.*)\]|(.*)), None\]", r"-> Iterator[\1\2]", line)
    else:
        yield f"`{value!r}`"
        return
    yield f"```python\n{line}\n```"
    yield prose(value.__doc__)


def signature(start: str, function: Any) -> str:
    text = str(inspect.signature(function))
    # Postponed annotations are printed in quotes.
    text = re.sub(r"""(: | -> )(['"])(.*?)\2""", r"\1\3", re.sub(r"^\(self(, )?", "(", text))
    if len(start + text) > 80:
        text = re.sub(r"(^\(|,) ?(?=\*|\w+:)", r"\1\n    ", text)
    return start + text


if __name__ == "__main__":
    main()
