"""A driver for QLDB's session protocol, on Amazon's own client: it does what their drivers do."""

from __future__ import annotations

from typing import Any

from botocore.config import Config
from botocore.exceptions import ClientError
from botocore.loaders import create_loader
from botocore.session import get_session

from stele.qldb import commit_digest
from stele.qldb.ion import IonValue, read_binary, read_text, write_binary

# The driver needs an older amazon.ion than Stele, and newer SDKs do not know QLDB.
PYQLDB_PACKAGES = ("pyqldb==3.2.4", "amazon.ion<=0.9.3", "boto3==1.40.60", "botocore==1.40.60")

ANY = "any"
"""Credentials for a cluster without access control."""

_LOADER = create_loader()
"""Shared, because reading the descriptions of services takes most of a client's creation."""


def client(service: str, url: str, key_id: str = ANY, secret: str = ANY, agent: str = "") -> Any:
    """Amazon's client of a service, without retries."""
    session = get_session()
    session.register_component("data_loader", _LOADER)
    return session.create_client(
        service,
        region_name="eu-central-2",
        endpoint_url=url,
        aws_access_key_id=key_id,
        aws_secret_access_key=secret,
        config=Config(retries={"total_max_attempts": 1}, read_timeout=60, user_agent_extra=agent),
    )


class Transaction:
    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self.id = driver.send("StartTransaction")["TransactionId"]
        self.digest = commit_digest.begin(self.id)

    def execute(self, statement: str, *parameters: str) -> list[IonValue]:
        """All rows. Parameters are Ion text."""
        values = [read_text(each) for each in parameters]
        self.digest = commit_digest.add_statement(self.digest, statement, values)
        asked = {
            "TransactionId": self.id,
            "Statement": statement,
            "Parameters": [{"IonBinary": write_binary(each)} for each in values],
        }
        page = self._driver.send("ExecuteStatement", **asked)["FirstPage"]
        rows = page["Values"]
        while "NextPageToken" in page:
            asked = {"TransactionId": self.id, "NextPageToken": page["NextPageToken"]}
            page = self._driver.send("FetchPage", **asked)["Page"]
            rows += page["Values"]
        return [read_binary(each["IonBinary"]) for each in rows]

    def commit(self) -> None:
        answer = self._driver.send("CommitTransaction", TransactionId=self.id, CommitDigest=self.digest)
        assert (answer["TransactionId"], answer["CommitDigest"]) == (self.id, self.digest)


class Driver:
    def __init__(self, url: str, ledger: str, **credentials: str) -> None:
        self._client = client("qldb-session", url, **credentials)
        started = self._client.send_command(StartSession={"LedgerName": ledger})
        self.token = started["StartSession"]["SessionToken"]
        assert started["ResponseMetadata"]["RequestId"]

    def send(self, command: str, **members: Any) -> Any:
        """The answer to a command of the session."""
        return self._client.send_command(SessionToken=self.token, **{command: members})[command]

    def begin(self) -> Transaction:
        return Transaction(self)

    def run(self, statement: str, *parameters: str) -> list[IonValue]:
        """One statement in a transaction of its own."""
        transaction = self.begin()
        try:
            rows = transaction.execute(statement, *parameters)
            transaction.commit()
        except ClientError:
            self.send("AbortTransaction")
            raise
        return rows
