"""The errors of a call."""

from ._types import Problem


class QiangError(Exception):
    """The base class of the errors of a call."""


class ApiError(QiangError):
    """The request was rejected, and a retry would be rejected too. Nothing was changed."""

    def __init__(self, problem: Problem) -> None:
        super().__init__(problem)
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
