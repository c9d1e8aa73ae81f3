"""Processes of `stele source` that look at the database more often than usual."""

import os
from contextlib import closing, contextmanager
from functools import partial

from tests.forks import STELE, Template

WATCH_INTERVAL_S = 0.25
"""Shorter than the source's own, so that it sees more states of a migration."""
_SETUP = f"""
import stele.cli.process.failures, stele.cli.main, stele.cli.connectors.sources
import stele.source.compare, stele.source.postgres, stele.source.watcher
stele.source.watcher.INTERVAL_S = {WATCH_INTERVAL_S}
"""


@contextmanager
def forking(**variables):
    """A function like `Template.start`, whose commands have these variables and end with the context."""
    with closing(Template(_SETUP)) as template:
        yield partial(template.start, STELE, environment=os.environ | variables)
