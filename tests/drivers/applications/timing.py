"""Times the applications' migrations and pages, for `python -m bench applications`."""

import json

from bench.common import postgres
from bench.common.connection import BenchmarkError
from bench.common.report import comparison, comparison_head, show
from tests.drivers.applications.listed import APPLICATIONS, printed, secured_ledger


def show_ratios(names, folder):
    if unknown := set(names) - APPLICATIONS.keys():
        raise BenchmarkError(f"there is no application {min(unknown)!r}; there are {', '.join(APPLICATIONS)}")
    show(comparison_head("three servers, s", ["Stele", "PostgreSQL"]))
    for name in names or APPLICATIONS:
        (own := folder / name).mkdir()
        command = *APPLICATIONS[name].install(own), "time"
        with secured_ledger(own / "nodes") as (dsn, _):
            ours = json.loads(printed(command, own / "ours", dsn)[-1])
        with postgres.running(standbys=2) as dsn:
            theirs = json.loads(printed(command, own / "theirs", dsn)[-1])
        for title, seconds in ours.items():
            show(comparison(f"{name}: {title}", [[seconds], [theirs[title]]]))
