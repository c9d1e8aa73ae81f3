"""The reference of the Python package.

Types, defaults and docstrings are read from the source. Their forms at run time differ between versions of
Python, and can contain addresses or the order of a set.
"""

import ast
import inspect
import tomllib
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Annotated, Any, Literal, cast, get_origin

from docs.markup import bullets, code, link, prose, table
from node.api.edge.openapi import build_document
from node.api.v1.routes import ROUTES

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
# The client calls these methods itself. They are private, so the reference omits them.
LEDGER_INNER_STEPS = (
    "admit_covering",
    "bulk_load",
    "changes_as",
    "check_position",
    "copy",
    "guard",
    "guard_of_the_past",
    "known_size",
    "note_written",
)
# Stele's commands and other classes call these members. The reference only names them.
LOW_LEVEL_MEMBERS = {
    "stele.client.Client": (
        "archive_segment compare_journals copy_database register_archiver report_job unregister_archiver"
    ),
    "stele.client.Ledger": "import_blocks import_qldb next_version prove_erasures proved_table set_move",
    "stele.client.Transaction": (
        "begin_with_key path prepare_snapshot run_statement run_writes send_rollback send_statement"
    ),
    "stele.client.TrustPolicy": "chosen key_of of policy_of",
    "stele.hardware.HardwareKey": "make_seed private_bytes private_bytes_raw seed",
    "stele.hardware.KeyUri": "names pin shown",
    "stele.load.LoadOptions": "column_types inferred_types zone",
    "stele.load.Records": "follow lines open",
    "stele.verify.ExportVerifier": "root",
    "stele.verify.ProofVerifier": "check_signatures signers_of",
    "stele.verify.TrustPolicy": (
        "for_log for_origin least_signers log_keys nearest_signers of_replicas replica_algorithm "
        "trusts_one_of_many with_keys"
    ),
}
# Programs get instances of these classes from a method, so their constructors are not shown.
HANDLES = ("Ledger", "Transaction")
# A signature omits the type of a parameter that has this name and type.
SHARED_PARAMETERS = {
    "as_of": "datetime | str | None",
    "as_of_seq": "int | None",
    "consistency": "Literal['strong', 'snapshot']",
    "expires_in_s": "int | None",
    "idempotency_key": "Key | None",
    "if_version": "int | None",
    "key": "Key",
    "limit": "int | None",
    "min_seq": "int | None",
    "observer": "Observer",
    "table": "str",
    "timeout_s": "float | None",
    "verify": "bool | None",
    "warn": "Warn",
}
LINKED_DETAILS_WORDS_MIN = 25
LINE_CHARACTERS_MAX = 88
Function = ast.FunctionDef | ast.AsyncFunctionDef
Described = dict[tuple[str, str], str]
"""Maps the signature and docstring of a member to the heading that shows them."""


def python() -> Iterator[str]:
    listed = tomllib.loads(Path(__file__).with_name("public_names.toml").read_text(encoding="utf-8"))
    packages = [import_module(name) for name in PACKAGES]
    rows = [(link(each.__name__, each.__name__), prose(each.__doc__).splitlines()[0]) for each in packages]
    yield table(("package", "purpose"), rows)
    yield "## Shared parameters"
    yield "A parameter without a type has the type of its default, unless it is one of these:"
    yield bullets(f"`{name}: {kind}`" for name, kind in SHARED_PARAMETERS.items())
    described: Described = {}
    for package in packages:
        names = listed["stele"] if package.__name__ == "stele" else sorted(package.__all__)
        yield f"## {package.__name__}"
        yield ",\n".join(link(name, f"{package.__name__}.{name}") for name in names)
        for name in names:
            yield f"### {package.__name__}.{name}"
            yield from export(package, name, described)
    yield "## Names that the manual uses"
    yield "These names are public too, and `help()` describes them:"
    yield bullets(f"`{module}.{name}`" for module in listed if module != "stele" for name in listed[module])


def export(package: ModuleType, name: str, described: Described) -> Iterator[str]:
    value = getattr(package, name)
    if inspect.isfunction(value):
        yield from function(name, value)
    elif inspect.isclass(value) and is_ours(value):
        if name.removeprefix("Blocking") not in HANDLES:
            yield constructor(name, value)
        yield class_text(prose(ast.get_docstring(source_of(cast(type, value)))))
        if name.startswith("Blocking"):
            yield from blocking_members(package, name, value)
        else:
            yield from members(package, name, value, described)
    elif inspect.isclass(value):
        yield f"The class `{value.__module__}.{value.__name__}`."
    elif isinstance(value, frozenset):
        yield f"Equals {code(sorted(value)) or 'no type code'}."
    elif isinstance(value, str | int):
        yield f"`{value!r}`"
    else:
        raise TypeError(f"{package.__name__}.{name} is of a kind that the reference cannot describe")


def class_text(text: str) -> str:
    """A class's description. If the class is a response, the page of routes has the details."""
    summary, _, details = text.partition("\n\n")
    if len(details.split()) >= LINKED_DETAILS_WORDS_MIN and (name := schema_names().get(text)):
        return f"{summary}\n\nThe schema [{name}](routes.md#schema-{name.lower()}) explains its fields."
    return text


@cache
def schema_names() -> dict[str, str]:
    """The names of the HTTP API's schemas, by their descriptions."""
    schemas = build_document(ROUTES, version="0")["components"]["schemas"]
    return {prose(schema.get("description")): name for name, schema in schemas.items()}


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


def parameter(name: str, annotation: ast.expr | None, default: ast.expr | None) -> str:
    """A parameter or field. It omits a type that `SHARED_PARAMETERS` or the default gives."""
    type_of_default = type(default.value).__name__ if isinstance(default, ast.Constant) else None
    if annotation is None or ast.unparse(annotation) == SHARED_PARAMETERS.get(name, type_of_default):
        return name + (f"={ast.unparse(default)}" if default else "")
    return f"{name}: {ast.unparse(annotation)}" + (f" = {ast.unparse(default)}" if default else "")


def parameters_of(definition: Function) -> list[str]:
    def shown(argument: ast.arg, default: ast.expr | None) -> str:
        return parameter(argument.arg, argument.annotation, default)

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


def function(name: str, value: Any) -> Iterator[str]:
    definition = source_of(value)
    start = "async def" if isinstance(definition, ast.AsyncFunctionDef) else "def"
    yield signature(f"{start} {name}", parameters_of(definition), f" -> {result_of(definition)}")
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
                case ast.AnnAssign(ast.Name(field), annotation, default):
                    fields.setdefault(field, parameter(field, annotation, default))
    parameters: list[str] = []
    for each in inspect.signature(cls).parameters.values():
        if each.name in fields:
            if each.kind is each.KEYWORD_ONLY and "*" not in parameters:
                parameters.append("*")
            parameters.append(fields[each.name])
    return signature(f"class {name}", parameters)


def member_names(cls: type) -> list[str]:
    """The public methods and properties of a class. An exception omits those of its bases."""
    bases = [cls] if issubclass(cls, BaseException) else filter(is_ours, cls.__mro__)
    found = {key: getattr(cls, key) for base in bases for key in vars(base) if not key.startswith("_")}
    return sorted(
        key
        for key, member in found.items()
        if (isinstance(member, property) or (inspect.isroutine(member) and is_ours(member)))
        and not (cls.__name__ == "Ledger" and key in LEDGER_INNER_STEPS)
    )


def member_entry(cls: type, key: str) -> tuple[str, str]:
    """The declaration and the docstring of a member."""
    member = getattr(cls, key)
    if isinstance(member, property):
        getter = source_of(member.fget)
        return f"```python\n{key}: {result_of(getter)}\n```", prose(ast.get_docstring(getter))
    declaration, text = function(key, member)
    return declaration, text


def members(package: ModuleType, name: str, cls: type, described: Described) -> Iterator[str]:
    low_level = LOW_LEVEL_MEMBERS.get(f"{package.__name__}.{name}", "").split()
    links: list[str] = []
    entries: list[str] = []
    has_shared_members = False
    for key in member_names(cls):
        if key in low_level:
            continue
        heading = f"{package.__name__}.{name}.{key}"
        declaration, text = member_entry(cls, key)
        first_heading = described.setdefault((declaration, text), heading) if text else heading
        links.append(link(key, first_heading))
        if first_heading == heading:
            entries += [f"#### {heading}", declaration, text]
        else:
            has_shared_members = True
    if len(links) > 10 or has_shared_members:
        yield "Members: " + ",\n".join(links)
    if low_level:
        yield f"Low-level members: {code(low_level)}."
    yield from entries


def blocking_members(package: ModuleType, name: str, cls: type) -> Iterator[str]:
    """How the members of a blocking class differ from those of its asynchronous twin."""
    twin_name = name.removeprefix("Blocking")
    twin = getattr(package, twin_name)
    absent = [key for key in member_names(twin) if not hasattr(cls, key)]
    twin_link = link(f"`{twin_name}`", f"{package.__name__}.{twin_name}")
    yield f"It has the members of {twin_link}" + (f", except {code(absent)}." if absent else ".")
    for key in member_names(cls):
        if not is_like_twin(cls, twin, key):
            yield f"#### {package.__name__}.{name}.{key}"
            yield from member_entry(cls, key)


def is_like_twin(cls: type, twin: type, key: str) -> bool:
    """Whether a blocking member only wraps the asynchronous one, or is the same property."""
    blocking, asynchronous = getattr(cls, key), getattr(twin, key, None)
    if isinstance(blocking, property) and isinstance(asynchronous, property):
        declaration, text = member_entry(cls, key)
        return member_entry(twin, key)[0] == declaration and text in ("", member_entry(twin, key)[1])
    # The blocking `rows` wraps `rows_together`, and yields the rows of each list.
    wrapped = (asynchronous, getattr(twin, f"{key}_together", None))
    return any(each and inspect.unwrap(each) is inspect.unwrap(blocking) for each in wrapped)
