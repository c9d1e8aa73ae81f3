"""A real node with access control."""

from __future__ import annotations

import time
from typing import Any

from node.access.admin_token import make_admin_token
from node.access.roles import Role
from stele.format.api_token import key_id_of, new_token, token_hash
from stele.format.times import format_time
from tests.node.served import Answer, ServedNode

DAY_US = 86_400_000_000


class Guarded(ServedNode):
    """A node with access control, and its administrator's token."""

    def until_ready(self) -> None:
        super().until_ready()
        self.admin = make_admin_token(self.config, "admin", now_us() + DAY_US)

    def start(self) -> Guarded:
        super().start()
        return self

    def send(self, token: str | None, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        if token is not None:
            headers["Authorization"] = f"Bearer {token}"
        return self.ask(method, path, body, headers)

    def token(self, principal: str, *roles: Role, days: int = 1, **scope: str) -> str:
        """A new token of a principal that has these roles."""
        made = new_token()
        body = {
            "principal": principal,
            "sha256": token_hash(made),
            "expires_at": format_time(now_us() + days * DAY_US),
        }
        assert self.send(self.admin, "PUT", f"/v1/access/tokens/{key_id_of(made)}", body).status == 201
        query = "&".join(f"{name}={value}" for name, value in scope.items())
        for role in roles:
            path = f"/v1/access/grants/{principal}/{role}?{query}"
            assert self.send(self.admin, "PUT", path.rstrip("?")).status in (200, 201)
        return made

    def _readiness(self) -> Any:
        return self.send(self.admin, "GET", "/readyz").json

    def journals(self) -> dict[str, int]:
        """The size of each ledger."""
        store = self.node.services.store
        return {info.name: info.size for info in store.ledgers()}


def now_us() -> int:
    return time.time_ns() // 1000
