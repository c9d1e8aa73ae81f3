"""Creates an administrator's token on a node's host: the first, or a replacement.

The requests are authenticated with the log key, which only the node's user can read
(node/access/node_requests.py).
"""

from __future__ import annotations

import json

from node.access.node_requests import NodeRequests
from node.access.roles import ROOT
from node.config import Config
from node.own_node import NotDone, ask_own_node
from node.trust.keys.key_rotation import recorded_history
from node.trust.keys.own_keys import LogKeys
from stele.format.api_token import key_id_of, new_token, token_hash
from stele.format.times import format_time
from stele.hardware import HardwareKey


def make_admin_token(config: Config, principal: str, expires_at_us: int) -> str:
    """Grant a principal the role admin on the cluster, and return a new token for it.

    Raises NotDone, KeyRotationFailed, SigningKeyInvalid, HardwareKeyError.
    """
    log_key = LogKeys(config.log_key_path).present(recorded_history(config))
    if isinstance(log_key, HardwareKey):
        log_key.make_seed()
    requests = NodeRequests(lambda: log_key)

    def put(path: str, body: dict[str, str] | None = None) -> None:
        headers = requests.headers("PUT", path, ROOT.name)
        if not headers:
            raise NotDone(f"{config.log_key_path} does not have the log's current key")
        text = None if body is None else json.dumps(body)
        ask_own_node(config, "PUT", path, text, headers)

    token = new_token()
    put(f"/v1/access/grants/{principal}/admin")
    put(
        f"/v1/access/tokens/{key_id_of(token)}",
        {"principal": principal, "sha256": token_hash(token), "expires_at": format_time(expires_at_us)},
    )
    return token
