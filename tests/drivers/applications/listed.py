"""The published applications, and how to run them.

Each folder has a program that drives one application, which is installed by its name. The program takes its
database from PGHOST and its like, writes files only into its working directory, and prints no generated id.
With the argument `time`, its last line is a JSON object with the seconds of its migration and of three pages.
"""

import shutil
import sys
from collections.abc import Callable
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import pytest_stele
from stele.client import BlockingClient
from tests.commands import stele
from tests.drivers.programs import environment_of, node_package, ruby_script, run
from tests.gateway.conftest import running_gateway
from tests.required import lacking

HERE = Path(__file__).parent
RUN_TIMEOUT_S = 600
LEDGER = "application"


class Application(NamedTuple):
    install: Callable[[Path], tuple]
    """Installs the application into a folder, and returns its command."""
    changed: str
    """A `table.column` that the program updates in a row that it keeps. The table's key is one column."""
    varying: str = ""
    """A pattern for each `table.column` whose values differ between runs, besides times and UUIDs."""


def pip_install(folder, *wanted):
    run(sys.executable, "-m", "pip", "install", "--no-deps", "--no-compile", "--target", folder, *wanted)


def mailman(folder):
    pip_install(folder / "packages", "-r", HERE / "mailman" / "requirements.txt")
    return "env", f"PYTHONPATH={folder / 'packages'}", sys.executable, HERE / "mailman" / "main.py"


def django_ledger(folder):
    pip_install(folder / "new", "-r", HERE / "django_ledger" / "requirements.txt")
    pip_install(folder / "old", "django-ledger==0.6.4")
    return sys.executable, HERE / "django_ledger" / "main.py", folder


def gitea(folder):
    if not shutil.which("micromamba"):
        lacking("needs micromamba")
    package = "-c", "conda-forge", "gitea=1.25.5"
    run("micromamba", "create", "-yq", "--no-deps", "-p", folder / "gitea", *package)
    return sys.executable, HERE / "gitea" / "main.py", folder / "gitea" / "bin" / "gitea"


APPLICATIONS = {
    "django_contrib": Application(
        lambda folder: (sys.executable, HERE / "django_contrib" / "main.py"),
        changed="django_site.name",
        varying=r"auth_user\.password|django_session\..*",
    ),
    "redmine": Application(
        lambda folder: ruby_script(
            HERE / "redmine" / "main.rb", "/usr/share/redmine", "redmine and redmine-pgsql"
        ),
        changed="issues.subject",
        varying=r"users\.(hashed_password|salt)|tokens\..*",
    ),
    "django_ledger": Application(
        django_ledger,
        changed="django_ledger_invoicemodel.invoice_status",
        varying=r"django_session\..*|.*accountmodel\.path|.*ledgermodel\.(additional_info|ledger_xid|name)",
    ),
    "gitea": Application(
        gitea,
        changed="milestone.num_issues",
        # Gitea stores times as integers. Hashes of commits contain times, and so do some sizes.
        # It inserts its built-in OAuth applications in a random order.
        varying=r".*(_unix|_time|\.created|\.updated|size|sha1?|commit_id|merge_base)"
        r"|user\.(passwd|salt|rands)|(action|app_state|comment)\.content|oauth2_application\.id",
    ),
    "mailman": Application(mailman, changed="mailinglist.description", varying=r"pended.*|workflowstate.*"),
    "vendure": Application(
        lambda folder: ("node", node_package(HERE / "vendure", folder) / "main.cjs"),
        changed="order.state",
        varying=r".*\.(token|passwordHash|transactionId)|order\.code|migrations\..*",
    ),
}


def printed(command, folder, dsn):
    """Run a program in a new folder, and return its lines."""
    folder.mkdir()
    return run(*command, cwd=folder, env=environment_of(dsn), timeout_s=RUN_TIMEOUT_S).stdout.splitlines()


@contextmanager
def secured_ledger(folder):
    """Run three nodes under access control, and a gateway. Yields a DSN with a token, and a policy's file."""
    folder.mkdir()
    with (
        pytest_stele._running_cluster(folder, 3, {"access_control": True}) as nodes,
        running_gateway(endpoints := ",".join(nodes.endpoints)) as gateway,
    ):
        with BlockingClient(nodes.endpoints, token=nodes.token) as admin:
            admin.create_ledger(LEDGER)
            token = admin.create_token("owner", datetime.now(UTC) + timedelta(hours=1))
            admin.add_grant("owner", "admin", ledger=LEDGER)
        policy = folder / "trust.policy"
        made = stele("policy", "make", LEDGER, "-o", policy, STELE_ENDPOINTS=endpoints, STELE_TOKEN=token)
        assert made.code == 0, made.err
        yield f"postgresql://owner:{token}@{gateway.host}:{gateway.port}/{LEDGER}", policy
        assert "Traceback" not in gateway.log()
