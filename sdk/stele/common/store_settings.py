"""Check the environment variables of an object store. obstore panics on some bad values."""

from __future__ import annotations

import os
import re
import socket
from urllib.parse import urlsplit

from stele.common.observer import log_warning

_ENDPOINTS = (
    "AWS_ENDPOINT_URL_S3",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT",
    "AZURE_STORAGE_ENDPOINT",
    "AZURE_ENDPOINT",
    "GOOGLE_BASE_URL",
)
_HOST_PARTS = ("AWS_REGION", "AWS_DEFAULT_REGION", "AZURE_STORAGE_ACCOUNT_NAME")
"""Without an endpoint, these values become a part of the host's name."""

_HEADERS = (
    *_HOST_PARTS,
    "AWS_ACCESS_KEY_ID",
    "AWS_SESSION_TOKEN",
    "AWS_TOKEN",
    "AWS_DEFAULT_CONTENT_TYPE",
    "AZURE_STORAGE_TOKEN",
    "AZURE_DEFAULT_CONTENT_TYPE",
    "GOOGLE_BEARER_TOKEN",
    "GOOGLE_DEFAULT_CONTENT_TYPE",
)
_OVERRIDDEN_BY = {
    "AWS_ENDPOINT_URL": "AWS_ENDPOINT_URL_S3",
    "AWS_ENDPOINT": "AWS_ENDPOINT_URL_S3",
    "AWS_DEFAULT_REGION": "AWS_REGION",
}
_ALIASES = {
    "AWS_ENDPOINT": "AWS_ENDPOINT_URL",
    "AWS_TOKEN": "AWS_SESSION_TOKEN",
    "AZURE_ENDPOINT": "AZURE_STORAGE_ENDPOINT",
}
"""Other names of a setting. obstore uses the name that comes last in the environment."""


def check_settings(service: str) -> None:
    """Raise ValueError if a variable of the service (AWS, AZURE or GOOGLE) makes every request fail.

    The message names the variable but not its value, which may be a secret.
    """
    used = {
        _ALIASES.get(name, name): name
        for name in os.environ
        if name.startswith(f"{service}_") and _OVERRIDDEN_BY.get(name, "") not in os.environ
    }
    settings = {name: os.environ[name] for name in used.values()}
    has_endpoint = any(name in settings for name in _ENDPOINTS)
    for name, value in settings.items():
        # Only Azure's client ignores white space around its endpoint.
        if name in _ENDPOINTS and not _is_endpoint(value.strip() if service == "AZURE" else value):
            raise ValueError(
                f"{name} is not a valid URL: set it to https://host:port, without quotes, spaces or a line "
                "end, or unset it"
            )
        if name in _HEADERS and re.search(r"[\x00-\x08\x0a-\x1f\x7f]", value):
            raise ValueError(f"{name} contains a line end or another control character: set it without that")
        if name in _HOST_PARTS and not has_endpoint and re.search(r"[^\w.-]", value, re.ASCII):
            raise ValueError(f"{name} becomes a part of a host's name: set it without quotes or spaces")
        # This is no error, because a server without authentication accepts any secret.
        if name == "AWS_SECRET_ACCESS_KEY" and value != value.strip():
            log_warning(f"warning: {name} begins or ends with a space or a line end: set it without that")


def _is_endpoint(text: str) -> bool:
    if not re.fullmatch(r"(?i)https?://[^\x00-\x20\x7f<>\\`]+", text):
        return False
    try:
        parts = urlsplit(text)
        host, _port = parts.hostname or "", parts.port
        if re.search(r"(^|\.)[0-9]+\.?$", host) and ":" not in host:
            socket.inet_aton(host.removesuffix("."))
    except (ValueError, OSError):
        return False
    return re.fullmatch(r"[\w.:-]+", host, re.ASCII) is not None
