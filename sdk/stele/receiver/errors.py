"""The refusals of a request. `status` is the code of the response."""

from __future__ import annotations

from http import HTTPStatus


class Refusal(Exception):
    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class Malformed(Refusal):
    """The body does not have the form that its path and headers announce."""

    def __init__(self, message: str) -> None:
        super().__init__(HTTPStatus.BAD_REQUEST, message)


class TooLarge(Refusal):
    def __init__(self, limit: int, unit: str) -> None:
        message = f"the request has more than {limit} {unit}: send smaller batches"
        super().__init__(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)


class TryLater(Refusal):
    """A temporary failure. It uses HTTP 503, because log shippers do not retry most other statuses."""

    def __init__(self, message: str) -> None:
        super().__init__(HTTPStatus.SERVICE_UNAVAILABLE, message)
