"""Print the public surface: a line for each name, with its members after a tab.

`1=key` is an argument at a position, and `!key` says that it is required.
"""

import dataclasses
import inspect
import pkgutil
import re
import tomllib
from importlib import import_module
from pathlib import Path

import node
import stele
from node.app import ROUTES, build_document
from node.config import Config
from stele.cli.main import build_app

PACKAGES = ("client", "verify", "hardware", "backup", "load", "journal", "sql", "encryption")
"""What they export is public."""
LISTED = tomllib.loads((Path(__file__).parents[3] / "docs/public_names.toml").read_text())
"""The public names that no package exports, by module."""


def arguments(function):
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:  # Inherited from a built-in class.
        return
    for place, each in enumerate(each for each in parameters if each.name != "self"):
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            continue
        if each.kind is not each.KEYWORD_ONLY:
            yield f"{place}={each.name}"
        yield each.name
        if each.default is each.empty:
            yield f"!{each.name}"


def members(name, value):
    yield name, arguments(value) if inspect.isclass(value) or inspect.isroutine(value) else ()
    if inspect.isclass(value):
        own = [each for each in value.__mro__ if each.__module__.startswith("stele")]
        if issubclass(value, BaseException):
            yield f"{name} is", (each.__name__ for each in value.__mro__[1:-2])
        for member in {each for base in own for each in (*vars(base), *inspect.get_annotations(base))}:
            if not member.startswith("_"):
                found = getattr(value, member, None)
                yield f"{name}.{member}", arguments(found) if callable(found) else ()


def exported():
    for each in pkgutil.iter_modules(stele.__path__):
        if each.name in PACKAGES:
            package = import_module(f"stele.{each.name}")
            yield from (f"{package.__name__}:{name}" for name in getattr(package, "__all__", ()))


def listed():
    return [f"{module}:{name}" for module, names in LISTED.items() for name in names]


def python_names():
    for name in (*exported(), *listed()):
        try:
            value = pkgutil.resolve_name(name)
        except (ImportError, AttributeError):  # This program also runs with releases that predate a name.
            continue
        yield from members(name, value)


def commands(name, app):
    flags = []
    if app.default_command is not None:
        for each in app.assemble_argument_collection():
            if each.parse and not each.children:
                positional = [] if each.index is None else [f"{each.index}="]
                names = [flag for flag in each.names if flag.startswith("-")]
                flags += [*positional, *names, *(each.parameter.env_var or ())]
                flags += [f"!{(positional or names)[0]}"] * bool(each.required)
    yield name, flags
    for each in app:
        if not each.startswith("-"):
            yield from commands(f"{name} {each}", app[each])


def http():
    document = build_document(ROUTES, version="")
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            given = [each for each in operation.get("parameters", ()) if each["in"] != "path"]
            required = [f"!{each['name']}" for each in given if each.get("required")]
            yield (
                f"{method.upper()} {path}",
                [operation["operationId"], *(each["name"] for each in given), *required],
            )
    for name, schema in document["components"]["schemas"].items():
        yield f"schema {name}", schema.get("properties", ())


def surface():
    folder = Path(node.__file__).parent
    steled = import_module("node.cli.main" if (folder / "cli").is_dir() else "node.main")
    metrics = [
        name for file in folder.rglob("*.py") for name in re.findall(r'"(stele_[a-z_]+)",', file.read_text())
    ]
    found = [
        *python_names(),
        *commands("stele", build_app()),
        *commands("steled", steled.app),
        *((f"setting {each.name}", ()) for each in dataclasses.fields(Config)),
        *((f"metric {each}", ()) for each in metrics),
        *http(),
    ]
    return {name: set(items) for name, items in found}


if __name__ == "__main__":
    for name, items in sorted(surface().items()):
        print(f"{name}\t{' '.join(sorted(items))}".strip())
