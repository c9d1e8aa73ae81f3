"""The generated references are up to date, and complete where they do not come from a registry."""

import inspect
import re
from importlib import import_module

import pytest

from docs import generate, python_api
from docs.markup import link, prose
from node.api.edge.openapi import build_document
from node.api.v1.routes import ROUTES
from node.cli.main import app as steled
from stele.cli.main import build_app
from stele.client import BlockingLedger, Ledger
from tests.house.tree import ROOT


@pytest.mark.system
@pytest.mark.parametrize("name", generate.REFERENCES)
def test_the_committed_page_is_up_to_date(name: str) -> None:
    committed = generate.path_of(name).read_text(encoding="utf-8")
    # Compared outside the assertion, because pytest takes minutes to show how such long texts differ.
    is_current = committed == generate.regenerated(name)
    assert is_current, f"docs/reference/{name}.md is stale: run `{generate.COMMAND}`, and commit the result"


def test_every_metric_is_listed() -> None:
    sources = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "node").rglob("*.py"))
    listed = re.findall(r"^\| `(\w+?)(?:_total)?`", "".join(generate.metrics()), re.MULTILINE)
    assert set(listed) == set(re.findall(r'"(stele_[a-z_]+)",', sources))


def test_every_setting_is_explained() -> None:
    explained = {each.field_info.name for each in generate.setting_arguments() if each.parameter.help}
    assert explained == generate.SETTINGS


def sections(name: str) -> dict[str, str]:
    """The text below each heading of a committed page, on one line."""
    parts = re.split(r"^#+ (.+)", generate.path_of(name).read_text(encoding="utf-8"), flags=re.MULTILINE)
    return {heading: " ".join(text.split()) for heading, text in zip(parts[1::2], parts[2::2], strict=True)}


def is_explained(name: str, meaning: str | None, section: str, shared: str) -> bool:
    """Whether a section has the name and its meaning, or links the name to the `shared` text."""
    is_link = re.search(rf"\[[^][]*`{re.escape(name)}`[^][]*\]\(#shared-", section)
    text = shared if is_link else section
    return f"`{name}`" in text and " ".join(prose(meaning).split()) in text


def test_every_route_has_its_parameters_and_exactly_its_errors() -> None:
    page = sections("routes")
    shared = page["Shared parameters and headers"]
    groups = dict(re.findall(r"\| (\w+) \| (`[^|]+)", page["Error groups"]))
    for path, methods in build_document(ROUTES, version="0")["paths"].items():
        for method, operation in methods.items():
            request = f"{method.upper()} {path}"
            if request in generate.INNER_ROUTES:
                assert f"`{request}`" in page["Inner routes"]
                continue
            section = page[operation["summary"]]
            assert f"`{request}`" in section
            listed = section.partition("Errors: ")[2]
            if generate.LEDGER_PATH in path:
                listed += "[general] [access] [ledger]"
                takes_id = any(each["name"] == "ledger_id" for each in operation["parameters"])
                assert takes_id != ("It does not take `ledger_id`." in section)
                section += "[`ledger_id`](#shared-parameters-and-headers)"
            for each in operation.get("parameters", ()):
                if each["in"] != "path":
                    assert is_explained(each["name"], each.get("description"), section, shared)
            listed += "".join(groups[name] for name in re.findall(r"\[(\w+)\]", listed))
            served = [
                each["description"] for status, each in operation["responses"].items() if status >= "400"
            ]
            expected = re.findall(r"(?:^|; )([a-z0-9-]+):", "; ".join(served))
            assert sorted(re.findall(r"`([^`]+)`", listed)) == sorted(expected), path


def test_every_schema_has_its_members() -> None:
    page = sections("routes")
    schemas = build_document(ROUTES, version="0")["components"]["schemas"]

    def lists(name: str) -> tuple[str, str]:
        """The text of a schema's required and optional members, with those of its base."""
        start, _, optional = page[f"Schema {name}"].partition("Optional:")
        base = re.search(r"It has the members of \[(\w+)", start)
        inherited = lists(base[1]) if base else ("", "")
        return start.partition("Required:")[2] + inherited[0], optional + inherited[1]

    # Links lead to every schema that a described route needs, and another test follows the links.
    shown = [heading.removeprefix("Schema ") for heading in page if heading.startswith("Schema ")]
    assert "Written" in shown
    for name in shown:
        schema = schemas[name]
        required, optional = lists(name)
        for key, member in schema.get("properties", {}).items():
            section = required if key in schema.get("required", ()) else optional
            assert is_explained(key, member.get("description"), section, page["Shared members"]), name


@pytest.mark.system
def test_every_command_has_its_arguments() -> None:
    page = sections("cli")
    by_anchor = {link("", heading): text for heading, text in page.items()}
    settings = sections("settings")
    for command, app in [*generate.commands("stele", build_app()), *generate.commands("steled", steled)]:
        section = page[command]
        if command.startswith("stele ") and app.default_command:
            takes_common = "It takes no further options." not in section
            names = {name for each in generate.arguments(app) for name in each.names}
            assert not takes_common or {"--endpoints", "--token-file", "--policy"} <= names, command
            section += page["Common options"] if takes_common else ""
        for each in generate.arguments(app):
            if "(settings.md)" in section and each.field_info.name in settings:
                continue
            if each.index is not None and not each.parameter.help:
                assert re.search(rf"`{command} [^`]*{each.name.lstrip('-').upper()}", section)
                continue
            for name in each.names:
                home = re.search(rf"\[[^][]*`{re.escape(name)}`[^][]*\]\((#[^)]*)\)", section)
                text = by_anchor[f"[]({home[1]})"] if home else section
                assert is_explained(name, each.parameter.help, text, ""), command


@pytest.mark.parametrize("package", [each for each in python_api.PACKAGES if each != "stele"])
def test_every_export_has_its_methods(package: str) -> None:
    page = sections("python")
    module = import_module(package)
    for name in module.__all__:
        section = page[f"{package}.{name}"]
        value = getattr(module, name)
        if not inspect.isclass(value) or issubclass(value, BaseException) or not python_api.is_ours(value):
            continue
        for key, member in inspect.getmembers(value):
            is_method = inspect.isroutine(member) and python_api.is_ours(member)
            if not key.startswith("_") and (is_method or isinstance(member, property)):
                is_found = f"{package}.{name}.{key}" in page or f"[{key}](#" in section
                is_found |= f"`{key}`" in section.partition("Low-level members:")[2]
                if name.startswith("Blocking"):
                    twin = name.removeprefix("Blocking")
                    is_found |= f"members of [`{twin}`]" in section and hasattr(getattr(module, twin), key)
                is_inner_step = value is Ledger and key in python_api.LEDGER_INNER_STEPS
                assert is_found != is_inner_step, f"{name}.{key}"


def test_the_omitted_steps_exist_and_have_no_blocking_twin() -> None:
    for name in python_api.LEDGER_INNER_STEPS:
        assert callable(getattr(Ledger, name))
        assert not hasattr(BlockingLedger, name)


def test_the_low_level_members_and_inner_routes_exist() -> None:
    for path, keys in python_api.LOW_LEVEL_MEMBERS.items():
        package, _, name = path.rpartition(".")
        assert set(keys.split()) <= set(python_api.member_names(getattr(import_module(package), name)))
    paths = build_document(ROUTES, version="0")["paths"]
    for method, path in map(str.split, generate.INNER_ROUTES):
        assert method.lower() in paths[path]


@pytest.mark.parametrize("name", generate.REFERENCES)
def test_links_within_a_page_lead_to_a_heading(name: str) -> None:
    page = sections(name)
    targets = {link("", heading).removeprefix("[") for heading in page}
    assert set(re.findall(r"\]\(#[^)]*\)", " ".join(page.values()))) - targets == set()
