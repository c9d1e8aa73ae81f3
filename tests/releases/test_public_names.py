"""Only exported and listed names are public. They include what the guides use and the last release shows."""

import inspect
import pkgutil
import re

from tests.house.tree import relative, repository_files
from tests.releases import SURFACE
from tests.releases.programs.surface import exported, listed, python_names

GUIDES = re.compile(r"(?!docs/internals/|CHANGELOG|CONTRIBUTING).*\.md|examples/.*")
IMPORT = re.compile(r"from (stele[\w.]*) import (\([^)]*\)|[\w, ]+)")
DOTTED_NAME = re.compile(r"(?<![\w./-])stele(?:\.\w+)+")


def names_in(text):
    """The members of Stele's modules that a text imports or names, as `module:name`."""
    paths = DOTTED_NAME.findall(text)
    for module, names in IMPORT.findall(text):
        paths += [f"{module}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names)]
    for path in paths:
        module, *parts = path.split(".")
        for part in parts:
            try:
                value = pkgutil.resolve_name(f"{module}.{part}")
            except AttributeError:  # A setting of the gateway, or a file's name.
                break
            if not inspect.ismodule(value):
                yield f"{module}:{part}"
                break
            module += f".{part}"


def test_every_public_name_exists():
    assert {*exported(), *listed(), "stele:open", "stele:open_async"} <= dict(python_names()).keys()


def test_the_names_of_the_last_release_stay_listed():
    recorded = {*re.findall(r"^stele[\w.]*:\w+", SURFACE.read_text(), re.MULTILINE)}
    assert recorded - {*exported(), *listed()} == set()


def test_the_guides_use_only_public_names():
    guides = [each for each in repository_files(".md", ".py") if GUIDES.fullmatch(relative(each))]
    used = {name for each in guides for name in names_in(each.read_text("utf-8"))}
    assert {"stele.client:BlockingClient", "stele.period.rotation:rotate", "stele.sink.consumer:Sink"} <= used
    assert used - {*exported(), *listed()} == set()
