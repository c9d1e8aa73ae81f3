"""Outgoing HTTP clients, install advice, renaming files and reading messages each have few homes."""

import ast
import re
import tomllib

import pytest

from stele.common.extras import install_advice
from tests.house.tree import ROOT, relative, repository_files

PRODUCT = ("node/", "sdk/stele/", "storage/", "consensus/")
CLIENT = re.compile(
    r"\bClientSession\(|\bClientSession as\b|\baiohttp\.request\(|\bHTTPS?Connection\b"
    r"|\burlopen\b|\bbuild_opener\b|^\s*(import|from) (httpx|requests|urllib3)\b",
    re.MULTILINE,
)
TO_STELE = {
    "node/api/edge/forward.py": 1,
    "node/console/own_api.py": 1,
    "node/demo/cluster.py": 2,
    "node/own_node.py": 1,
    "sdk/stele/cli/console/proxy.py": 1,
    "sdk/stele/cli/drill/tamper_checks.py": 2,
    "sdk/stele/client/transport/connections.py": 1,
}
"""The number of clients that connect to nodes, and so must not take HTTPS_PROXY."""

MOVE_FILES = {
    "node/restore/installation.py": "a store",
    "node/restore/kept_copy.py": "a checked store, and the mark that distrusts it",
    "node/local/preparing.py": "the identity of a finished folder",
    "node/trust/keys/own_keys.py": "the next key, and the former one",
    "sdk/stele/audit/journal_copy.py": "received blocks that become evidence",
    "sdk/stele/backup/restore.py": "a store",
    "storage/database/directory.py": "stores",
    "storage/snapshot/received/receiver.py": "a store",
}
"""The files that rename something that is already complete, and what they rename."""

WRITE_IN_PLACE = {
    "node/query/worker.py": "a setting in /proc",
    "sdk/stele/sink/delta/folders.py": "data files, which count only once the Delta log names them",
    "storage/snapshot/received/receiver.py": "parts of an unfinished snapshot",
}

READ_MESSAGES = {
    # Libraries that give no code.
    "node/api/edge/parameters.py": "msgspec",
    "sdk/stele/common/object_store.py": "obstore",
    "sdk/stele/encryption/cipher.py": "pyrage",
    "sdk/stele/load/csv_file.py": "csv",
    "sdk/stele/qldb/ion.py": "amazon.ion",
    "sdk/stele/source/database.py": "libpq, before it has connected",
    "sdk/stele/verify/shape.py": "msgspec, in the verifier",
    "storage/database/failures.py": "RocksDB",
    # Our own texts, where a release has fixed them.
    "node/service/stored_refusals.py": "what released commands store",
    "sdk/stele/client/documents/outside_writes.py": "the conflicts that released commands store",
    "sdk/typescript/src/client/read-set.ts": "the conflicts that released commands store",
    "sdk/stele/client/errors.py": "an unknown field, as released nodes report it",
    "sdk/stele/cli/data/queries.py": "warnings, which the API sends as plain texts",
}
"""The files that may search the text of a message, and whose messages they read."""

MESSAGE = re.compile(r"str\(\w*(?:error|refus|problem|failure|cause|\.message)[\w.]*\)|detail\b(?![=,])")
SEARCHES = ("startswith", "endswith", "find", "index", "count", "partition", "rpartition", "split", "rsplit")
SCRIPT_SEARCH = (
    r"\.(?:message|detail)\??\.(?:includes|startsWith|endsWith|match|search|split|indexOf)\("
    r"|\.(?:test|exec)\([\w.?]*\.(?:message|detail)\b|\.(?:message|detail) [!=]==? [\"`]\w"
)


def matches(pattern):
    """By product file, the matches of a pattern."""
    files = [each for each in repository_files(".py", ".html") if relative(each).startswith(PRODUCT)]
    return {
        relative(each): found for each in files if (found := re.findall(pattern, each.read_text("utf-8")))
    }


@pytest.mark.system
def test_only_service_session_creates_clients_for_outside_services():
    allowed = TO_STELE | {"sdk/stele/client/transport/proxies.py": 1}
    assert [name for name, found in matches(CLIENT).items() if len(found) > allowed.get(name, 0)] == []


def test_only_one_function_replaces_files():
    renames = r"\bos\.(?:replace|renames?)\b|\.rename\(|\.replace\([\w./ ]+\)|shutil\.move|write_to_textfile"
    assert matches(renames).keys() - MOVE_FILES.keys() == {"sdk/stele/common/files.py"}
    assert sorted(matches(r"""\.(?:tmp|part)["']|mkstemp|NamedTemporaryFile""")) == [
        "sdk/stele/common/drafts.py",
        "storage/database/directory.py",  # It only deletes folders that RocksDB names so.
    ]
    assert matches(r"(?<!super\(\))\.write_(?:text|bytes)\(").keys() <= WRITE_IN_PLACE.keys()


def test_only_install_advice_says_how_to_install():
    assert list(matches(r"pip3? install|stele-\w+\[|\./sdk\b|install the extra")) == [
        "sdk/stele/common/extras.py"
    ]


def test_advice_names_extras_that_exist():
    assert install_advice("xlsx").endswith("pip install './sdk[xlsx]'")
    assert install_advice("tracing", of_server=True).endswith("pip install ./sdk '.[tracing]'")
    for found in matches(r"""install_advice\(["'](\w+)["'](, of_server)?""").values():
        for extra, of_server in found:
            manifest = ROOT / ("pyproject.toml" if of_server else "sdk/pyproject.toml")
            assert extra in tomllib.loads(manifest.read_text())["project"]["optional-dependencies"]


def searched(node, finders):
    """The texts that an expression searches, compares with a literal, or takes apart other than by lines."""
    match node:
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[text]):
            return [text]
        case ast.Compare(text, [ast.Eq() | ast.NotEq()], [ast.Constant(str(literal))]) if literal:
            return [text]
        case ast.Call(ast.Attribute(_, "search" | "match" | "fullmatch" | "findall" | "finditer"), texts):
            return texts
        case ast.Call(ast.Name(name), texts) if name in finders:
            return texts
        case ast.Call(ast.Attribute(), [ast.Constant(str(separator)), *_]) if separator.startswith("\n"):
            return []
        case ast.Call(ast.Attribute(text, method), [_, *_]) if method in SEARCHES:
            return [text]
    return []


def is_message(text):
    return MESSAGE.match(re.sub(r"^[\w.]+\.(?=detail\b)", "", text)) is not None


def reads_message(source):
    """Whether a function searches an error's text, directly or through a variable."""
    lines, body = source.split("\n"), ast.parse(source).body
    finders = re.findall(r"^(\w+) = re\.compile\(.*\)\.\w+$", source, re.MULTILINE)
    methods = [method for node in body if isinstance(node, ast.ClassDef) for method in node.body]
    for function in [node for node in body + methods if not isinstance(node, ast.ClassDef)]:
        if not MESSAGE.search("\n".join(lines[function.lineno - 1 : function.end_lineno])):
            continue
        parts = [*ast.walk(function)]
        aliases = {
            ast.unparse(part.targets[0])
            for part in parts
            if isinstance(part, ast.Assign) and is_message(ast.unparse(part.value))
        }
        texts = [ast.unparse(text) for part in parts for text in searched(part, finders)]
        if any(is_message(text) or text in aliases for text in texts):
            return True
    return False


@pytest.mark.parametrize(
    ("statement", "is_refused"),
    [
        ("return 'dialect' in str(error).lower()", True),
        ("return problem.detail.startswith('the answer')", True),
        ("return refused.detail == 'too large'", True),
        ("return PATTERN.search(str(refusal))", True),
        ("return finds(str(refusal))", True),
        ("text = str(error); return text.partition(': ')[0]", True),
        ("return error.slug in ('held', 'retained')", False),
        ("return str(error).partition('\\n')[0], str(error).split()", False),
    ],
)
def test_the_search_for_read_messages(statement, is_refused):
    assert reads_message(f"finds = re.compile('a').search\ndef decide(): {statement}") == is_refused


@pytest.mark.system
def test_no_message_decides_control_flow():
    paths = {relative(path): path for path in repository_files(".py") if relative(path).startswith(PRODUCT)}
    sources = {name: path.read_text("utf-8") for name, path in paths.items() if name not in READ_MESSAGES}
    assert [name for name, text in sources.items() if MESSAGE.search(text) and reads_message(text)] == []
    assert [name for name in READ_MESSAGES if name.endswith(".py") and name not in paths] == []


def test_no_message_decides_control_flow_in_scripts():
    folders = ("node/", "sdk/")
    scripts = [path for path in repository_files(".js", ".ts") if relative(path).startswith(folders)]
    assert scripts
    assert [relative(path) for path in scripts if re.search(SCRIPT_SEARCH, path.read_text("utf-8"))] == []
