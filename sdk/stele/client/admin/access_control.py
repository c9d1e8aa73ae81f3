"""Access control: API tokens, and the roles of principals."""

from __future__ import annotations

from datetime import UTC, datetime

from msgspec.structs import replace

from stele.client.encoding import encode_json
from stele.client.transport.http import Request, Transport, path_segment
from stele.format.api_token import key_id_of, new_token, token_hash
from stele.wire.access import AwsKey, GrantInfo, GrantList, Role, TokenInfo, TokenList, Whoami

_PATH = "/v1/access"


class AccessControl:
    """The methods of Client that manage API tokens and roles.

    They need the role admin, except for those about the client's own token.
    """

    _transport: Transport

    async def whoami(self) -> Whoami:
        """The principal whose token this client sends, and its grants."""
        found = (await self._transport.call(Request("GET", f"{_PATH}/whoami"))).decode(Whoami)
        return replace(found, grants=_all_grants(found), further_grants=None)

    async def aws_key(self) -> AwsKey:
        """This client's API token as an access key for Amazon's SDKs."""
        return (await self._transport.call(Request("GET", f"{_PATH}/aws-key"))).decode(AwsKey)

    async def create_token(self, principal: str, expires_at: datetime) -> str:
        """Create an API token for a principal, valid until `expires_at`.

        The token is generated here and the cluster stores only its hash, so a lost token cannot be recovered.
        """
        token = new_token()
        body = {
            "principal": principal,
            "sha256": token_hash(token),
            "expires_at": expires_at.astimezone(UTC).isoformat(),
        }
        path = f"{_PATH}/tokens/{key_id_of(token)}"
        (await self._transport.call(Request("PUT", path, body=encode_json(body)))).decode(TokenInfo)
        return token

    async def tokens(self) -> list[TokenInfo]:
        """All API tokens, expired and revoked ones included."""
        return (await self._transport.call(Request("GET", f"{_PATH}/tokens"))).decode(TokenList).tokens

    async def revoke_token(self, token_id: str) -> TokenInfo:
        """Revoke an API token permanently, by its id or by the token itself.

        Raises NotFound.
        """
        path = f"{_PATH}/tokens/{path_segment(key_id_of(token_id) or token_id)}"
        return (await self._transport.call(Request("DELETE", path))).decode(TokenInfo)

    async def grants(self) -> list[GrantInfo]:
        """The roles of all principals."""
        return _all_grants((await self._transport.call(Request("GET", f"{_PATH}/grants"))).decode(GrantList))

    async def add_grant(
        self, principal: str, role: Role, *, ledger: str | None = None, table: str | None = None
    ) -> GrantInfo:
        """Give a principal a role on the cluster, on a ledger, or on one table of it.

        People and groups of the sign-in provider are the principals `user:NAME` and `group:NAME`.
        """
        request = _grant_request("PUT", principal, role, ledger, table)
        return (await self._transport.call(request)).decode(GrantInfo)

    async def remove_grant(
        self, principal: str, role: Role, *, ledger: str | None = None, table: str | None = None
    ) -> None:
        """Revoke a role, on exactly the scope it was granted on. Raises NotFound."""
        (await self._transport.call(_grant_request("DELETE", principal, role, ledger, table))).check_empty()


def _all_grants(found: GrantList | Whoami) -> list[GrantInfo]:
    if not found.further_grants:
        return found.grants
    return sorted([*found.grants, *found.further_grants], key=lambda each: each.principal)


def _grant_request(method: str, principal: str, role: str, ledger: str | None, table: str | None) -> Request:
    scope = {name: value for name, value in (("ledger", ledger), ("table", table)) if value is not None}
    return Request(method, f"{_PATH}/grants/{path_segment(principal)}/{role}", scope, once=True)
