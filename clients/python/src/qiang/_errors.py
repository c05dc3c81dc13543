"""The errors of a call."""

from ._types import Problem


class QiangError(Exception):
    """The base class of the errors of a call. `request_id` is the `X-Request-Id` of its last attempt, if it had one."""

    def __init__(self, *args: object, request_id: str | None = None) -> None:
        super().__init__(*args)
        self.request_id = request_id

    def __str__(self) -> str:
        return super().__str__() + (f" (request {self.request_id})" if self.request_id else "")


class ApiError(QiangError):
    """The request was rejected, and a retry would be rejected too. Nothing was changed."""

    def __init__(self, problem: Problem) -> None:
        super().__init__(problem, request_id=problem.request_id)
        self.problem = problem
        self.status = problem.status
        self.code = problem.code


class UnavailableError(QiangError):
    """No node executed the request in time. Nothing was changed."""


class OutcomeUnknownError(QiangError):
    """The request may or may not have taken effect."""


def invalid_request(detail: str) -> ApiError:
    """The error for a request that the client rejects without sending it."""
    return ApiError(Problem(400, "invalid_request", detail))
