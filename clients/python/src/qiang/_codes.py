# @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.
"""The error codes and the types of changes."""

from enum import StrEnum


class Code(StrEnum):
    """The error codes. A newer server may add others."""

    INVALID_REQUEST = "invalid_request"
    BODY_TOO_LARGE = "body_too_large"
    NOT_FOUND = "not_found"
    PROMOTION_NOT_FOUND = "promotion_not_found"
    ORDER_NOT_FOUND = "order_not_found"
    VERSION_NOT_FOUND = "version_not_found"
    NODE_NOT_FOUND = "node_not_found"
    SHARD_NOT_FOUND = "shard_not_found"
    METHOD_NOT_ALLOWED = "method_not_allowed"
    REQUEST_TIMEOUT = "request_timeout"
    NOT_STARTED = "not_started"
    ENDED = "ended"
    STOPPED = "stopped"
    DELETED = "deleted"
    CHANNEL_CLOSED = "channel_closed"
    ORDER_RETURNED = "order_returned"
    ORDER_LIMIT = "order_limit"
    PIN_LIMIT = "pin_limit"
    UNPAID_LIMIT = "unpaid_limit"
    IP_LIMIT = "ip_limit"
    SOLD_OUT = "sold_out"
    ORDER_CONFIRMED = "order_confirmed"
    AMBIGUOUS_ORDER = "ambiguous_order"
    PROMOTION_EXISTS = "promotion_exists"
    OPEN_ORDERS = "open_orders"
    INSUFFICIENT_REMAINING = "insufficient_remaining"
    VERSION_CONFLICT = "version_conflict"
    ALREADY_STARTED = "already_started"
    ORDERS_MOVED = "orders_moved"
    CLUSTER_REFUSED = "cluster_refused"
    RECOVERY_REFUSED = "recovery_refused"
    SNAPSHOT_REFUSED = "snapshot_refused"
    OTHER_HISTORY = "other_history"
    FLOWS_FORGOTTEN = "flows_forgotten"
    ORDER_MISMATCH = "order_mismatch"
    RATE_LIMITED = "rate_limited"
    OVERLOADED = "overloaded"
    MEMORY_FULL = "memory_full"
    DISK_FULL = "disk_full"
    INTERNAL = "internal"
    UNAVAILABLE = "unavailable"
    NOT_READY = "not_ready"
    RECOVERY_INTERRUPTED = "recovery_interrupted"
    OUTCOME_UNKNOWN = "outcome_unknown"
    TLS_REQUIRED = "tls_required"
    UNAUTHORISED = "unauthorised"
    FORBIDDEN = "forbidden"
    FOREIGN_PAGE = "foreign_page"
    PROXIED_REQUEST = "proxied_request"
    FILE_EMPTY = "file_empty"
    FILE_OF_OTHER_KIND = "file_of_other_kind"
    FILE_DAMAGED = "file_damaged"
    FILE_TOO_LARGE = "file_too_large"
    HEADINGS_MISSING = "headings_missing"
    HEADING_TWICE = "heading_twice"
    TIME_ZONE_NEEDED = "time_zone_needed"
    SHEET_NEEDED = "sheet_needed"
    MAPPING_NEEDED = "mapping_needed"
    WAITING_LIST_FULL = "waiting_list_full"
    DRAW_PENDING = "draw_pending"
    KEY_LIMIT = "key_limit"
    ORDER_WAITING = "order_waiting"
    POOLS_FIXED = "pools_fixed"
    PROMOTION_IN_USE = "promotion_in_use"
    PRICE_CHANGED = "price_changed"
    STALE_REVISION = "stale_revision"
    NOT_HELD = "not_held"
    SKU_MISMATCH = "sku_mismatch"


CHANGE_TYPES = {
    "order.granted",
    "order.confirmed",
    "order.returned",
    "order.changed",
    "promotion.created",
    "promotion.changed",
    "promotion.closed",
    "order.waiting",
    "buyer.erased",
    "promotion.called_off",
}
