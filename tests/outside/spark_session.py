"""A Spark session with Delta's connector and two executors, each in a process of its own."""

import json
import os
import signal
import subprocess
from contextlib import contextmanager, suppress
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple

from tests.outside.programs import LIGHT_JVM, program

EXECUTORS = 2
_SETTINGS = {
    "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
    "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
    "spark.ui.enabled": "false",
    "spark.driver.host": "127.0.0.1",
    # Not UTC, so that a timestamp without a zone would show.
    "spark.sql.session.timeZone": "Asia/Kolkata",
    # The others only save processor time, or allow for a busy machine.
    "spark.databricks.delta.snapshotPartitions": EXECUTORS,
    "spark.sql.shuffle.partitions": EXECUTORS,
    "spark.scheduler.minRegisteredResourcesRatio": 1,
    "spark.scheduler.maxRegisteredResourcesWaitingTime": "600s",
    "spark.cores.max": EXECUTORS,
    "spark.network.timeout": "600s",
    "spark.worker.timeout": 600,
}


class SparkError(Exception):
    pass


class Result(NamedTuple):
    """A row lacks its null values. Dates and times have the text that the ledger stores."""

    rows: list[dict]
    types: str
    executors: int


class Spark:
    def __init__(self, statements, answers, log):
        self._statements, self._answers, self._log = statements, answers, log

    def sql(self, statement):
        print(statement.replace("\n", " "), file=self._statements, flush=True)
        line = self._answers.readline()
        assert line, self._log.read_text()[-4000:]
        answer = json.loads(line)
        if "error" in answer:
            raise SparkError(answer["error"])
        rows = [json.loads(row, parse_float=Decimal) for row in answer["rows"]]
        return Result(rows, answer["types"], answer["executors"])


@contextmanager
def running_spark(home):
    (home / "jars").symlink_to(program("spark"))
    (home / "RELEASE").touch()  # Spark then starts its executors from the folder jars.
    environment = os.environ | {"SPARK_HOME": str(home), "SPARK_SCALA_VERSION": "2.13", "LC_ALL": "C.UTF-8"}
    environment |= {"SPARK_LOCAL_IP": "127.0.0.1", "SPARK_LOCAL_HOSTNAME": "127.0.0.1"}
    environment |= {"SPARK_LOCAL_DIRS": str(home)}
    java = ["java", *LIGHT_JVM, "-cp", f"{home}/jars/*"]
    source = Path(__file__).with_name("SparkSql.java")
    compiler = ["javac", *(f"-J{each}" for each in LIGHT_JVM), "-proc:none", *java[-2:]]
    subprocess.run([*compiler, "-d", home / "classes", source], check=True)
    options = " ".join([*LIGHT_JVM, f"-Djava.io.tmpdir={home}"])
    command = [*java, "org.apache.spark.launcher.Main", "org.apache.spark.deploy.SparkSubmit"]
    command += ["--master", f"local-cluster[{EXECUTORS},1,1024]", "--driver-java-options", options]
    command += [f"--conf=spark.executor.extraJavaOptions={options}"]
    command += [f"--conf={name}={value}" for name, value in _SETTINGS.items()]
    command += ["--driver-class-path", home / "classes", "--class", source.stem, "spark-internal"]
    # As in the script spark-submit, the launcher prints the driver's command.
    driver = subprocess.check_output(command, env=environment, text=True).strip("\0\n").split("\0")
    log, pipes = home / "driver.log", {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with (
        log.open("wb") as errors,
        subprocess.Popen(
            driver, cwd=home, env=environment, stderr=errors, encoding="utf-8", process_group=0, **pipes
        ) as process,
    ):
        try:
            yield Spark(process.stdin, process.stdout, log)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
