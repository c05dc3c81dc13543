"""The state of a call, and the result of one of its attempts."""

from dataclasses import dataclass
from typing import Literal, Self

from ._base import Json
from ._nodes import Node

# The start of the `type` of every error that a node writes.
PROBLEM_TYPE = "urn:problem-type:qiang:"
# Every successful response of a node has one of these fields.
SUCCESS_FIELDS = frozenset(
    ("results", "order_id", "sold", "promotion_id", "orders", "promotions", "changes", "erased_orders")
)


@dataclass(slots=True)
class Trace:
    """Where an HTTP request went. The calls of a batch share it."""

    request_id: str | None = None
    # The node that responded, or else the last one that was tried.
    node: Node | None = None


@dataclass(slots=True)
class Call:
    # On the clock of the event loop.
    deadline: float
    # The W3C trace context of the caller.
    traceparent: str | None = None
    # An attempt got no definite response, so it may have taken effect, or may still do so.
    uncertain: bool = False
    # An attempt has been sent, and its reply has not been processed yet.
    in_flight: bool = False
    # That of the last attempt that left the client's queues.
    trace: Trace | None = None
    # Until this time on the monotonic clock, a known outage refuses the call. Only grabs set it.
    refusable_until: float = 0.0
    refused: bool = False

    @property
    def request_id(self) -> str | None:
        return self.trace.request_id if self.trace else None


@dataclass(slots=True)
class Reply:
    """A response, one result of a batch, or a failure. The status of a failure is 0."""

    status: int
    body: Json
    # A copy of the request may have taken effect without a response, or may still do so.
    uncertain: bool = False
    retry_after_s: float | None = None
    # The body as an immutable value, so that the calls of a shared read decode it once.
    decoded: object = None
    # The request had an `etag`, and the response is 304.
    is_unchanged: bool = False
    # The headers of a read from any node.
    etag: str | None = None
    server_time: str | None = None

    @classmethod
    def failure(cls, detail: str, uncertain: bool) -> Self:
        return cls(0, {"code": "", "detail": detail}, uncertain)

    @classmethod
    def of(cls, status: int, body: object) -> Self:
        """Classifies a response by its status, so that unknown codes need no special handling."""
        fields = body if isinstance(body, dict) else {}
        if status < 300:
            usable = status >= 200 and not SUCCESS_FIELDS.isdisjoint(fields)
            return cls(status, fields) if usable else cls.failure("malformed response", True)
        if str(fields.get("type")).startswith(PROBLEM_TYPE) and isinstance(fields.get("code"), str):
            return cls(status, fields, status >= 500 and status != 503)
        # A gateway may have forwarded the request, whatever it responds.
        return cls(status, {"code": "", "detail": "the response is not from a qiang node"}, True)

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300 or self.is_unchanged

    @property
    def needs_upgrade(self) -> bool:
        """Whether the node is healthy, but the request needs a newer version on all nodes."""
        return self.status == 503 and "required_protocol" in self.body

    @property
    def is_node_failure(self) -> bool:
        """Whether another node may do better. An older node or a gateway may lack the route."""
        return self.status == 0 or self.status >= 500 or (self.status == 404 and self.body["code"] in ("not_found", ""))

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

    @property
    def outcome(self) -> Literal["success", "rejected", "not_executed", "unknown"]:
        if self.is_success:
            return "success"
        if self.uncertain and (self.is_retryable or self.is_inconclusive):
            return "unknown"
        return "not_executed" if self.is_retryable else "rejected"
