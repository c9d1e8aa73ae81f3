"""Installs Gitea, whose program is the first argument, and works through its API and its pages."""

import base64
import getpass
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from timeit import repeat, timeit
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

# Gitea does not run as root, and another user cannot enter the test's folders.
USER = "nobody" if os.getuid() == 0 else None
FOLDER = tempfile.TemporaryDirectory(prefix="gitea-")
HERE = Path(FOLDER.name)
PASSWORD = "a-long-password"
START_TIMEOUT_S = 300
REPOSITORY = "/repos/bank/rules"
with socket.create_server(("127.0.0.1", 0)) as probe:
    PORT = probe.getsockname()[1]

# Of the database, only the address is set. Gitea stays on the loopback, and does its background work within
# each request, so that two runs store the same rows.
SETTINGS = f"""
[database]
DB_TYPE = postgres
HOST = {os.environ["PGHOST"]}:{os.environ["PGPORT"]}
NAME = {os.environ["PGDATABASE"]}
USER = {os.environ["PGUSER"]}
PASSWD = {os.environ.get("PGPASSWORD", "")}
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {PORT}
ROOT_URL = http://127.0.0.1:{PORT}/
OFFLINE_MODE = true
DISABLE_SSH = true
[cron.update_checker]
ENABLED = false
[security]
INSTALL_LOCK = true
[queue]
TYPE = immediate
[log]
MODE = file
"""


def started(*arguments):
    command = HERE / "gitea", "--work-path", HERE, "--config", HERE / "app.ini", *arguments
    environment = {"PATH": os.defpath, "HOME": str(HERE), "USER": USER or getpass.getuser()}
    return subprocess.Popen(command, stdout=sys.stderr, user=USER, cwd=HERE, env=environment)


def gitea(*arguments):
    assert started(*arguments).wait() == 0


def fetch(method, path, body=None, user="ada"):
    """The status and content of a response. A failure of the server ends the program."""
    credentials = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
    headers = {"Content-Type": "application/json", "Authorization": f"Basic {credentials}"}
    content = None if body is None else json.dumps(body).encode()
    request = Request(f"http://127.0.0.1:{PORT}{path}", content, headers, method=method)
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=120) as response:
            return response.status, response.read()
    except HTTPError as error:
        if error.status >= 500:
            sys.exit(f"{method} {path}: {error.read()[:500]}")
        return error.status, b"null"


def call(method, path, body=None, *, show=(), user="ada"):
    """Call the API, and print the status and the members `show` of each object."""
    status, content = fetch(method, f"/api/v1{path}", body, user)
    found = json.loads(content or "null")
    found = found.get("data", found) if isinstance(found, dict) else found
    objects = found if isinstance(found, list) else [found] if found else []
    print(method, path, status, sorted([str(each[name]) for name in show] for each in objects))
    return found


def wait_until(condition):
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.2)


@contextmanager
def serving():
    def is_listening():
        assert server.poll() is None
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", PORT)) == 0

    with started("web") as server:
        try:
            wait_until(is_listening)
            yield
        finally:
            server.kill()


def set_up():
    bob = {"username": "bob", "email": "bob@example.com", "password": PASSWORD, "must_change_password": False}
    call("POST", "/admin/users", bob, show=["login"])
    call("POST", "/admin/users", bob)
    call("POST", "/orgs", {"username": "bank"}, show=["name"])
    team = call("POST", "/orgs/bank/teams", {"name": "clerks", "units_map": {"repo.code": "write"}})
    call("PUT", f"/teams/{team['id']}/members/bob")
    call("POST", "/orgs/bank/repos", {"name": "rules", "auto_init": True}, show=["full_name"])
    call("PUT", f"/teams/{team['id']}/repos/bank/rules")
    call("PUT", f"{REPOSITORY}/topics", {"topics": ["fees", "law"]})
    call("PUT", "/user/starred/bank/rules", user="bob")


def discuss():
    label = call("POST", f"{REPOSITORY}/labels", {"name": "fee", "color": "#00aabb"})
    milestone = call("POST", f"{REPOSITORY}/milestones", {"title": "March"})
    for title in ("Lower the fee", "Zoë's fee", "A duplicate"):
        issue = {"title": title, "labels": [label["id"]], "milestone": milestone["id"], "assignees": ["ada"]}
        call("POST", f"{REPOSITORY}/issues", issue, show=["number", "title"])
    call("POST", f"{REPOSITORY}/issues/1/comments", {"body": "@ada, see #2"}, show=["body"], user="bob")
    call("POST", f"{REPOSITORY}/issues/1/reactions", {"content": "+1"}, show=["content"])
    call("POST", f"{REPOSITORY}/issues/1/times", {"time": 60}, show=["time"])
    call("PATCH", f"{REPOSITORY}/issues/2", {"state": "closed", "body": "Done."}, show=["state"])
    call("DELETE", f"{REPOSITORY}/issues/3")


def merge():
    file = {"content": base64.b64encode(b"1 %\n").decode(), "new_branch": "fee"}
    call("POST", f"{REPOSITORY}/contents/fee.txt", file)
    call("POST", f"{REPOSITORY}/pulls", {"title": "Fee", "head": "fee", "base": "main"}, show=["number"])
    call("POST", f"{REPOSITORY}/pulls/4/reviews", {"event": "APPROVED"}, show=["state"], user="bob")
    call("POST", f"{REPOSITORY}/pulls/4/merge", {"Do": "merge", "delete_branch_after_merge": True})
    call("POST", f"{REPOSITORY}/releases", {"tag_name": "v1", "target_commitish": "main"}, show=["tag_name"])


def read():
    call("GET", f"{REPOSITORY}/issues?state=all", show=["number", "state", "comments"])
    call("GET", f"{REPOSITORY}/issues/1/timeline", show=["type"])
    call("GET", f"{REPOSITORY}/milestones", show=["open_issues", "closed_issues"])
    call("GET", f"{REPOSITORY}/pulls?state=all", show=["merged"])
    call("GET", "/repos/search?q=rul", show=["full_name", "stars_count", "open_issues_count"])
    call("GET", "/repos/issues/search?assigned=true", show=["title"])
    call("GET", "/notifications", show=["unread"])
    call("GET", "/users/ada/activities/feeds", show=["op_type"])
    call("GET", "/users/ada/heatmap", show=[])
    # With immediate queues, the page of a merged pull request hangs, also on PostgreSQL.
    for page in ("", "/issues", "/issues/1", "/pulls", "/milestones", "/activity", "/releases"):
        print(page, fetch("GET", f"/bank/rules{page}")[0])
    for page in ("/explore/repos", "/ada", "/bank"):
        print(page, fetch("GET", page)[0])


def delete():
    call("POST", f"{REPOSITORY}/forks", {}, show=["full_name"], user="bob")
    call("DELETE", "/repos/bob/rules", user="bob")
    call("DELETE", "/admin/users/bob?purge=true")


def show_complaints():
    """Gitea only logs the errors of its background work, and the tables' differences from its models."""
    log = (HERE / "log" / "gitea.log").read_text().splitlines()
    complaints = {line[20:] for line in log if "[E]" in line or "[W]" in line}
    print(*sorted(each for each in complaints if "slow" not in each.lower()), sep="\n")


def show_times(migration_s):
    seconds = {"migration": migration_s}
    for title, request in {
        "list of issues": partial(fetch, "GET", "/bank/rules/issues"),
        "page of an issue": partial(fetch, "GET", "/bank/rules/issues/1"),
        "adding a comment": partial(
            fetch, "POST", f"/api/v1{REPOSITORY}/issues/2/comments", {"body": "Yes."}
        ),
    }.items():
        seconds[title] = median(repeat(request, number=1, repeat=21))
    print(json.dumps(seconds))


shutil.copy(sys.argv[1], HERE / "gitea")
(HERE / "app.ini").write_text(SETTINGS)
for each in (HERE, HERE / "app.ini") if USER else ():
    shutil.chown(each, USER)
migration_s = timeit(lambda: gitea("migrate"), number=1)
gitea(*f"admin user create --admin --username ada --email ada@example.com --password {PASSWORD}".split())
with FOLDER, serving():  # Each start compares the tables with the models.
    set_up()
    discuss()
    merge()
    if sys.argv[2:] == ["time"]:
        show_times(migration_s)
    else:
        read()
        delete()
        show_complaints()
