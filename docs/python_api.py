"""The reference of the Python package.

Types, defaults and docstrings are read from the source. Their forms at run time differ between versions of
Python, and can contain addresses or the order of a set.
"""

import ast
import inspect
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Annotated, Any, Literal, cast, get_origin

from docs.markup import code, link, prose, table

PACKAGES = (
    "stele",
    "stele.client",
    "stele.verify",
    "stele.load",
    "stele.journal",
    "stele.encryption",
    "stele.sql",
    "stele.hardware",
)
# The client calls these methods itself. They keep working, but the reference omits them.
LEDGER_INNER_STEPS = (
    "admit_covering",
    "bulk_load",
    "changes_as",
    "check_absence",
    "check_denied",
    "check_position",
    "check_unproved",
    "copy",
    "floor",
    "get_proved",
    "get_stored",
    "guard",
    "guard_of_the_past",
    "history_proved",
    "known_size",
    "next_revision",
    "note_written",
    "proved_state",
    "refuse_older",
    "sign_until_current",
    "signatures",
    "signatures_of",
    "signed_operations",
    "with_quorum",
    "write_signed",
)
LINE_CHARACTERS_MAX = 88
Function = ast.FunctionDef | ast.AsyncFunctionDef
Described = dict[tuple[str, str], str]
"""Maps the signature and docstring of a member to the heading that shows them."""


def python() -> Iterator[str]:
    listed = tomllib.loads(Path(__file__).with_name("public_names.toml").read_text(encoding="utf-8"))
    packages = [import_module(name) for name in PACKAGES]
    rows = [(link(each.__name__, each.__name__), prose(each.__doc__).splitlines()[0]) for each in packages]
    yield table(("package", "purpose"), rows)
    described: Described = {}
    for package in packages:
        names = listed["stele"] if package.__name__ == "stele" else sorted(package.__all__)
        yield f"## {package.__name__}"
        yield ",\n".join(link(name, f"{package.__name__}.{name}") for name in names)
        for name in names:
            yield f"### {package.__name__}.{name}"
            yield from export(package, name, described)
    yield "## Other public names"
    yield "These names are public too. Some of them have moved, and give a `DeprecationWarning`."
    rows = [
        (f"`{module}`", ", ".join(f"`{name}`" for name in names))
        for module, names in listed.items()
        if module != "stele"
    ]
    yield table(("module", "names"), rows)


def export(package: ModuleType, name: str, described: Described) -> Iterator[str]:
    value = getattr(package, name)
    if inspect.isfunction(value):
        yield from function(name, value)
    elif inspect.isclass(value) and is_ours(value):
        yield constructor(name, value)
        yield prose(ast.get_docstring(source_of(cast(type, value))))
        yield from members(package, name, value, described)
    elif inspect.isclass(value):
        yield f"The class `{value.__module__}.{value.__name__}`."
    elif isinstance(value, frozenset):
        yield f"Equals {code(sorted(value)) or 'no type code'}."
    elif isinstance(value, str | int):
        yield f"`{value!r}`"
    else:
        raise TypeError(f"{package.__name__}.{name} is of a kind that the reference cannot describe")


def is_ours(value: Any) -> bool:
    return str(getattr(value, "__module__", "")).startswith("stele.")


class PlainTypes(ast.NodeTransformer):
    """Spells out a module's aliases of types, and drops what only validation needs."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    def _origin(self, name: str) -> object:
        return get_origin(vars(self._module).get(name))

    def visit_Name(self, node: ast.Name) -> Any:
        if self._origin(node.id) not in (Annotated, Literal):
            return node
        for statement in parsed(inspect.getfile(self._module)).body:
            match statement:
                case ast.Assign([ast.Name(node.id)], value):
                    return self.visit(value)
                case ast.ImportFrom(str(source), names) if node.id in (each.name for each in names):
                    return PlainTypes(import_module(source)).visit(node)
        return node

    def visit_Subscript(self, node: ast.Subscript) -> Any:
        match node:
            case ast.Subscript(ast.Name("Annotated"), ast.Tuple([first, *_])):
                return self.visit(first)
            case ast.Subscript(ast.Name(alias), argument) if self._origin(alias) is Annotated:
                return self.visit(argument)
        return self.generic_visit(node)

    def visit_Call(self, node: ast.Call) -> Any:
        match node:
            case ast.Call(ast.Name("field"), keywords=[ast.keyword("default", value), *_]):
                return value
            case ast.Call(ast.Name("field"), keywords=[ast.keyword("default_factory", factory), *_]):
                return ast.Call(factory, [], [])
        return node


@cache
def parsed(file: str) -> ast.Module:
    return ast.parse(Path(file).read_text(encoding="utf-8"))


@cache
def source_of(value: Any) -> Any:
    """The statement that defines a class or function. Of overloads, it is the last."""
    if inspect.isclass(value):
        path = value.__qualname__
    else:
        value = inspect.unwrap(value)
        path = value.__code__.co_qualname
    found: Any = parsed(inspect.getfile(value))
    for name in path.replace(".<locals>", "").split("."):
        named = [each for each in found.body if getattr(each, "name", None) == name]
        found = [each for each in named if f"{name}.setter" not in map(ast.unparse, each.decorator_list)][-1]
    return PlainTypes(import_module(value.__module__)).visit(found)


def signature(start: str, parameters: list[str], end: str = "") -> str:
    line = f"{start}({', '.join(parameters)}){end}"
    if len(line) > LINE_CHARACTERS_MAX:
        line = "\n".join([f"{start}(", *(f"    {each}," for each in parameters), f"){end}"])
    return f"```python\n{line}\n```"


def parameters_of(definition: Function) -> list[str]:
    def shown(argument: ast.arg, default: ast.expr | None) -> str:
        return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")

    arguments = definition.args
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [*[None] * (len(positional) - len(arguments.defaults)), *arguments.defaults]
    texts = list(map(shown, positional, defaults))
    if arguments.posonlyargs:
        texts.insert(len(arguments.posonlyargs), "/")
    if arguments.vararg or arguments.kwonlyargs:
        texts.append(f"*{ast.unparse(arguments.vararg)}" if arguments.vararg else "*")
    texts += map(shown, arguments.kwonlyargs, arguments.kw_defaults)
    if arguments.kwarg:
        texts.append(f"**{ast.unparse(arguments.kwarg)}")
    return [each for each in texts if each not in ("self", "cls")]


def result_of(definition: Function) -> str:
    return ast.unparse(definition.returns) if definition.returns else "Any"


def function(name: str, value: Any, *, is_blocking: bool = False) -> Iterator[str]:
    definition = source_of(value)
    result = result_of(definition)
    if is_blocking:
        result = re.sub(r"AsyncGenerator\[(?:list\[(.*)\]|(.*)), None\]", r"Iterator[\1\2]", result)
    is_async = isinstance(definition, ast.AsyncFunctionDef) and not is_blocking
    yield signature(f"{'async ' if is_async else ''}def {name}", parameters_of(definition), f" -> {result}")
    yield prose(ast.get_docstring(definition))


def constructor(name: str, cls: type) -> str:
    """A class with its arguments, or an exception with its bases."""
    if issubclass(cls, BaseException):
        return signature(f"class {name}", [each.__name__ for each in cls.__bases__])
    fields: dict[str, str] = {}
    for base in filter(is_ours, cls.__mro__):
        for statement in source_of(base).body:
            match statement:
                case ast.FunctionDef("__init__"):
                    return signature(f"class {name}", parameters_of(statement))
                case ast.AnnAssign(ast.Name(field)):
                    fields.setdefault(field, ast.unparse(statement))
    parameters: list[str] = []
    for each in inspect.signature(cls).parameters.values():
        if each.name in fields:
            if each.kind is each.KEYWORD_ONLY and "*" not in parameters:
                parameters.append("*")
            parameters.append(fields[each.name])
    return signature(f"class {name}", parameters)


def members(package: ModuleType, name: str, cls: type, described: Described) -> Iterator[str]:
    """The methods and properties of a class. An exception omits those of its bases."""
    bases = [cls] if issubclass(cls, BaseException) else filter(is_ours, cls.__mro__)
    twin = name.removeprefix("Blocking")
    links: list[str] = []
    entries: list[str] = []
    has_shared_members = False
    for key in sorted({key for base in bases for key in vars(base) if not key.startswith("_")}):
        if name == "Ledger" and key in LEDGER_INNER_STEPS:
            continue
        member = getattr(cls, key)
        heading = f"{package.__name__}.{name}.{key}"
        twin_heading = f"{package.__name__}.{twin}.{key}"
        twin_member = getattr(getattr(package, twin, None), key, None)
        wraps_twin = twin != name and is_same_call(member, twin_member)
        if wraps_twin and inspect.iscoroutinefunction(inspect.unwrap(member)):
            links.append(link(key, twin_heading))
            continue
        if isinstance(member, property):
            getter = source_of(member.fget)
            declaration = f"```python\n{key}: {result_of(getter)}\n```"
            text = prose(ast.get_docstring(getter))
        elif inspect.isroutine(member) and is_ours(member):
            declaration, text = function(key, member, is_blocking=twin != name)
        else:
            continue
        if wraps_twin:
            text = f"See {link(f'`{twin}.{key}`', twin_heading)}."
        # An asynchronous class keeps its own headings, because its blocking twin links to them.
        can_share = bool(text) and not hasattr(package, f"Blocking{twin}")
        first_heading = described.setdefault((declaration, text), heading) if can_share else heading
        links.append(link(key, first_heading))
        if first_heading == heading:
            entries += [f"#### {heading}", declaration, text]
        else:
            has_shared_members = True
    if twin != name:
        yield f"Where a link leads to `{twin}`, the method is the same, but is called without `await`."
    if len(links) > 10 or twin != name or has_shared_members:
        yield "Members: " + ",\n".join(links)
    yield from entries


def is_same_call(blocking: Any, asynchronous: Any) -> bool:
    """Whether a blocking method only wraps the asynchronous method."""
    return inspect.unwrap(blocking) is inspect.unwrap(asynchronous)
