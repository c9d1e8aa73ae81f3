"""Settings shared by all commands: endpoints, trust, and output format."""

from __future__ import annotations

import os
import ssl
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Annotated, Any

from cyclopts import Parameter, Token

from stele.cli.offline.inputs import read_policy as read_policy
from stele.cli.options.token_file import TokenFile
from stele.cli.process.exits import InputError, UsageError, complain
from stele.cli.terminal.output import Format, Printer
from stele.client import BlockingClient, CheckpointFile, Client, TrustPolicy
from stele.client.limits import TIMEOUT_S_DEFAULT
from stele.client.transport.local import endpoint_of
from stele.client.transport.route import is_downgrade, is_folder
from stele.client.trust.memory import state_path
from stele.common.text import NotText
from stele.key_files.pem import openssl_file
from stele.verify.errors import VerificationError
from stele.verify.note import ED25519, VerifierKey
from stele.verify.policy import TrustPolicy as Policy

Flag = Annotated[bool, Parameter(negative="")]
File = Annotated[
    str | None,
    Parameter(
        name=["--output", "-o"],
        help="File to write, atomically; it replaces only its own kind. By default standard output.",
    ),
]

ENDPOINTS_DEFAULT = "http://127.0.0.1:7400"


def _key_text(_: object, tokens: Sequence[Token]) -> str | None:
    """A verifier key, typed or read from a file with any line ends. Empty means none."""
    text = tokens[0].value.strip("\ufeff \t\r\n")
    if not text:
        return None
    try:
        key = VerifierKey.parse(text)
    except VerificationError as error:
        raise ValueError(f"not a verifier key: {error}") from error
    if key.algorithm != ED25519:
        raise ValueError(f"the key of {key.name} is a cosigner's, not a log's; a policy can name it")
    return str(key)


Unverified = Annotated[
    bool, Parameter(negative="", help="Show unproved answers although a policy or key demands proofs.")
]
KeyText = Annotated[str | None, Parameter(converter=_key_text, n_tokens=1)]
Local = Annotated[
    Path | None,
    Parameter(env_var="STELE_LOCAL", help="The folder of a local ledger, instead of --endpoints."),
]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Connection:
    """The cluster's address, and the keys to trust."""

    endpoints: Annotated[str, Parameter(env_var="STELE_ENDPOINTS")] = ENDPOINTS_DEFAULT
    """Addresses of one or more nodes, separated by commas."""

    local: Local = None

    verifier_key: Annotated[KeyText, Parameter(env_var="STELE_VERIFIER_KEY")] = None
    """Key of the log, as the operator publishes it. With it, reads are verified."""

    policy: Annotated[Path | None, Parameter(env_var="STELE_POLICY")] = None
    """A trust policy (C2SP tlog-policy): the log's key, and the required cosigners."""

    token_file: Annotated[Path | None, Parameter(env_var="STELE_TOKEN_FILE")] = None
    """A file with an API or sign-in token, readable only by its owner. STELE_TOKEN may hold the token."""

    ca_file: Annotated[Path | None, Parameter(env_var="STELE_CA_FILE")] = None
    """PEM file of the authority that certifies the nodes. By default, this machine's authorities."""

    certificate_file: Annotated[Path | None, Parameter(env_var="STELE_CERTIFICATE_FILE")] = None
    """PEM file of a client certificate and its private key, instead of an API token."""

    timeout_s: Annotated[float, Parameter(env_var="STELE_TIMEOUT_S")] = TIMEOUT_S_DEFAULT
    """Deadline of a call, including retries, in seconds."""

    def __post_init__(self) -> None:
        if self.local is not None:
            object.__setattr__(self, "endpoints", endpoint_of(self.local))

    def open(self, *, first_use: bool = False, typed: bool = False) -> BlockingClient:
        """Open a blocking client with these settings. `typed` is passed to the client.

        With `first_use` and no configured key, pin and trust the key that the server shows.
        """
        return self.open_trusting(self.trust(first_use=first_use), typed=typed)

    def open_trusting(self, trust: TrustPolicy | None, *, typed: bool = False) -> BlockingClient:
        """A client with another policy than that of the settings."""
        how = self._client_arguments() | {"typed": typed}
        return BlockingClient(self.endpoints, trust=trust, memory=self.memory(), **how)

    def open_async(self, trust: TrustPolicy | None = None, memory: CheckpointFile | None = None) -> Client:
        """An asynchronous client."""
        return Client(self.endpoints, trust=trust, memory=memory, **self._client_arguments())

    def open_one(self, endpoint: str, **options: Any) -> Client:
        """An asynchronous client that uses one endpoint only. `options` are arguments of Client."""
        return Client(self._reaching(endpoint), only_these=True, **self._how_at(endpoint) | options)

    def open_one_blocking(self, endpoint: str, **options: Any) -> BlockingClient:
        """Open a blocking client that uses one endpoint only. `options` are its arguments."""
        return BlockingClient(self._reaching(endpoint), only_these=True, **self._how_at(endpoint) | options)

    def _reaching(self, endpoint: str) -> str:
        """The address to connect to: `endpoint`, or the folder for a local ledger, which has no URL."""
        return self.endpoints if is_folder(self.endpoints) else endpoint

    def _how_at(self, endpoint: str) -> dict[str, Any]:
        """Client arguments for `endpoint`. Omits the token if that is a downgrade from HTTPS to HTTP."""
        return self._client_arguments() | (
            {"token": None} if is_downgrade(self.endpoints.split(","), endpoint) else {}
        )

    def _client_arguments(self) -> dict[str, Any]:
        """The arguments of a client that do not depend on the command."""
        return {"token": self.token(), "tls": self.tls(), "timeout_s": self.timeout_s, "typed": False}

    def token(self) -> str | TokenFile | None:
        """The API token, or its file, which is read again for each request.

        No option takes the token, because other users can see command lines. Raises InputError and Invalid.
        """
        return self._token_file or os.environ.get("STELE_TOKEN") or None

    @cached_property
    def _token_file(self) -> TokenFile | None:
        return None if self.token_file is None else TokenFile(self.token_file)

    def tls(self) -> ssl.SSLContext | None:
        """The TLS settings; None for the defaults. Raises InputError."""
        if self.ca_file is None and self.certificate_file is None:
            return None
        try:
            with openssl_file(self.ca_file) if self.ca_file else nullcontext() as readable:
                context = ssl.create_default_context(cafile=readable)
        except (OSError, NotText) as error:  # ssl.SSLError is an OSError.
            raise InputError(f"{self.ca_file} holds no PEM certificate that can be read: {error}") from error
        if self.certificate_file is not None:
            try:
                with openssl_file(self.certificate_file) as readable:
                    context.load_cert_chain(readable, password=_refuse_password)
            except (OSError, NotText) as error:
                raise InputError(
                    f"{self.certificate_file} is not a PEM certificate with its private key: {error}"
                ) from error
        return context

    @property
    def trusts(self) -> bool:
        """Whether answers must be verified."""
        return self.policy is not None or self.verifier_key is not None

    def open_unproved(self, what: str, *, unverified: bool) -> BlockingClient:
        """A client for answers without proofs.

        Raises UsageError if a policy or key is set, unless --unverified is given.
        """
        if self.trusts and not unverified:
            raise UsageError(
                f"{what} cannot be proved, and a policy or key asks for proofs: --unverified shows what the "
                "server says"
            )
        return self.open()

    def trust(self, *, first_use: bool = False) -> TrustPolicy | None:
        """The trust policy from the settings. Raises UsageError and InputError."""
        if self.policy is not None:
            if self.verifier_key is not None:
                raise UsageError("give either --policy or --verifier-key: a policy names the log's key")
            policy = read_policy(self.policy)
            if not policy.logs:
                raise InputError(f"{self.policy} names no log")
            return TrustPolicy.of(policy)
        if self.verifier_key is not None:
            return TrustPolicy(self.verifier_key)
        return TrustPolicy.on_first_use() if first_use else None

    def log_trust(self, policy: Policy) -> TrustPolicy:
        """Return a policy that trusts the same log keys, but needs no cosignatures. Raises NotTrusted."""
        return TrustPolicy(*map(str, policy.logs))

    def trusted_key(self, client: BlockingClient, ledger: str) -> str:
        """The key that `client` trusts for a ledger.

        Prints a notice if it was pinned just now.
        """
        known = self.memory().pinned_key(client.endpoints, ledger)
        key = client.ledger(ledger).verifier_key()
        if self.verifier_key is None and self.policy is None and known is None:
            complain(f"trusting, from now on, the key that the server shows: {key}")
            complain("compare it with what the operator publishes; the first time proves nothing")
        return key

    def memory(self) -> CheckpointFile:
        """The checkpoints this user has seen."""
        return CheckpointFile(state_path(), _warn_of_no_memory)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Moment:
    """Options that choose the point in time, and the consistency, of a read."""

    as_of_seq: int | None = None
    """As of this block."""

    as_of: str | None = None
    """As of this time, such as "2026-11-23 13:35" (UTC), the start of a date, or an age such as 7d."""

    snapshot: Flag = False
    """Read from any node: faster, but possibly stale."""

    def options(self) -> dict[str, Any]:
        """The keyword arguments `as_of_seq`, `as_of` and `consistency` for the client's read methods."""
        consistency = "snapshot" if self.snapshot else "strong"
        return {"as_of_seq": self.as_of_seq, "as_of": self.as_of, "consistency": consistency}


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Output:
    """The output format."""

    format: Annotated[Format, Parameter(name=["--output", "-o"], env_var="STELE_OUTPUT")] = "table"
    """table (plain when piped), json or csv. csv puts ' before a text that a spreadsheet would take for a
    formula; raw-csv does not."""

    def printer(self, *, signed: bool = False) -> Printer:
        return Printer(self.format, signed=signed)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Session(Connection, Output):
    """The cluster's address, trust, and output format."""


def _warn_of_no_memory(reason: str) -> None:
    complain(
        f"warning: {reason}; later commands will not know the checkpoints seen now, and cannot detect a "
        "rollback. Set STELE_STATE_DIR to a writable directory"
    )


def _refuse_password() -> str:
    """A password callback that raises InputError, so that OpenSSL does not prompt for a key's passphrase."""
    raise InputError("the private key of --certificate-file is encrypted; give one without a passphrase")


def _check_dash(kind: object, value: object) -> None:
    if isinstance(value, str) and value.startswith("-") and value != "-":
        raise ValueError(f"there is no option {value}")


InputArgument = Annotated[str, Parameter(allow_leading_hyphen=True, validator=_check_dash)]
"""A positional argument for which "-" means standard input."""

CONNECTION = Connection()
NOW = Moment()
OUTPUT = Output()
SESSION = Session()
