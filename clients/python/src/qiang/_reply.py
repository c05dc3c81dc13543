"""The state of a call, and the result of one of its attempts."""

from dataclasses import dataclass
from typing import Self

from ._nodes import Node
from ._types import Json


@dataclass(slots=True)
class Call:
    # On the clock of the event loop.
    deadline: float
    # An attempt got no definite response, so it may have taken effect, or may still do so.
    uncertain: bool = False
    # An attempt has been sent, and its reply has not been processed yet.
    in_flight: bool = False


@dataclass(slots=True)
class Reply:
    """A response, one result of a batch, or a failure. The status of a failure is 0."""

    status: int
    body: Json
    # A copy of the request may have taken effect without a response, or may still do so.
    uncertain: bool = False
    retry_after_s: float | None = None
    node: Node | None = None

    @classmethod
    def failure(cls, detail: str, uncertain: bool) -> Self:
        return cls(0, {"code": "", "detail": detail}, uncertain)

    @classmethod
    def of(cls, status: int, body: object) -> Self:
        """Classifies a response by its status, so that unknown codes need no special handling."""
        if status < 300:
            usable = status >= 200
            return cls(status, body) if usable and isinstance(body, dict) else cls.failure("malformed response", True)
        if not isinstance(body, dict) or not isinstance(body.get("code"), str):
            body = {"code": "", "detail": "the response is not from a qiang node"}
        # A node's 503 means that nothing was done. A gateway's 503 does not.
        return cls(status, body, status >= 500 and (status != 503 or not body["code"]))

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_node_failure(self) -> bool:
        """Whether another node may do better. A node that runs an older version responds with `not_found`."""
        return self.status == 0 or self.status >= 500 or (self.status == 404 and self.body["code"] == "not_found")

    @property
    def is_retryable(self) -> bool:
        overloaded = self.status == 429 and self.body["code"] != "rate_limited"
        return self.is_node_failure or self.status == 408 or overloaded

    @property
    def is_inconclusive(self) -> bool:
        """Whether this is a final rejection that was made without looking at the request's effect."""
        return self.status in (401, 403) or not (self.is_success or self.is_retryable or self.body["code"])

    @property
    def is_refusal(self) -> bool:
        return self.status in (404, 409, 410, 422, 429) and self.body["code"] != ""
