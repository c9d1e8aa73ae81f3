"""Commands that run the programs in `clients`."""

import os
import shutil
import subprocess
from glob import glob
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict

from tests.required import lacking

CLIENTS = Path(__file__).with_name("clients")
JDBC = Path("/usr/share/java/postgresql.jar")


def run(*command, timeout_s=200, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout_s, check=False, **options)
    assert done.returncode == 0, done.stdout[-2_000:] + done.stderr
    return done


def needs(found, packages):
    if not found:
        lacking(f"needs Debian's {packages}")


def environment_of(dsn):
    names = {"dbname": "PGDATABASE"} | {
        each: f"PG{each.upper()}" for each in ("host", "port", "user", "password")
    }
    connection = {names[name]: value for name, value in conninfo_to_dict(dsn).items()}
    return {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", "TZ": "UTC", **connection}


def psql_script(name):
    needs(shutil.which("psql"), "postgresql-client")
    return "psql", "-XAtq", "-f", CLIENTS / name


def node_package(source, folder):
    """Copy an npm package into a folder, install its dependencies, and return the copy."""
    needs(shutil.which("npm"), "npm")
    package = shutil.copytree(source, folder / source.name)
    run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", cwd=package)
    return package


def node_script(name, folder):
    return "node", node_package(CLIENTS, folder) / name


def ruby_script(path, found, packages):
    """`found` is a pattern for a folder that the packages install."""
    needs(shutil.which("ruby") and glob(found), packages)
    return "ruby", path


def java_source(name, zone):
    """JDBC makes the zone the session's."""
    needs(shutil.which("javac") and JDBC.exists(), "default-jdk-headless and libpostgresql-jdbc-java")
    options = "-ea", "-XX:TieredStopAtLevel=1", f"-Duser.timezone={zone}"
    return "java", *options, "-cp", JDBC, CLIENTS / name
