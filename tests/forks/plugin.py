"""Forks where the product would start Python, except in tests with the mark `real_starts`."""

import pytest

import pytest_stele
from stele.common import piped_child
from stele.common.child_process import module_command
from tests.forks import STELED, template_of


def _worker_command(module, *arguments):
    if not module.startswith("node."):
        return module_command(module, *arguments)
    return [*template_of(STELED, None).command(module), *arguments]


def _start_node(config_file, log_file):
    place = {"environment": pytest_stele._environment(), "folder": config_file.parent}
    return template_of(STELED, None).start(STELED, ["serve", "--config", config_file], log_file, **place)


def pytest_collection_finish(session):
    """Start the template now. Later, its start would block the event loop of a node."""
    if session.config.getoption("suite") and session.items and not session.config.option.collectonly:
        template_of(STELED, None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with pytest.MonkeyPatch.context() as patches:
        if item.get_closest_marker("real_starts") is None:
            patches.setattr(pytest_stele, "_start_node", _start_node)
            patches.setattr(piped_child, "module_command", _worker_command)
        return (yield)
