// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

/** The error codes. A newer server may add others. */
public final class Codes {
    public static final String INVALID_REQUEST = "invalid_request";
    public static final String BODY_TOO_LARGE = "body_too_large";
    public static final String NOT_FOUND = "not_found";
    public static final String PROMOTION_NOT_FOUND = "promotion_not_found";
    public static final String ORDER_NOT_FOUND = "order_not_found";
    public static final String VERSION_NOT_FOUND = "version_not_found";
    public static final String NODE_NOT_FOUND = "node_not_found";
    public static final String SHARD_NOT_FOUND = "shard_not_found";
    public static final String METHOD_NOT_ALLOWED = "method_not_allowed";
    public static final String REQUEST_TIMEOUT = "request_timeout";
    public static final String NOT_STARTED = "not_started";
    public static final String ENDED = "ended";
    public static final String STOPPED = "stopped";
    public static final String DELETED = "deleted";
    public static final String CHANNEL_CLOSED = "channel_closed";
    public static final String ORDER_RETURNED = "order_returned";
    public static final String ORDER_LIMIT = "order_limit";
    public static final String PIN_LIMIT = "pin_limit";
    public static final String UNPAID_LIMIT = "unpaid_limit";
    public static final String IP_LIMIT = "ip_limit";
    public static final String SOLD_OUT = "sold_out";
    public static final String ORDER_CONFIRMED = "order_confirmed";
    public static final String AMBIGUOUS_ORDER = "ambiguous_order";
    public static final String PROMOTION_EXISTS = "promotion_exists";
    public static final String OPEN_ORDERS = "open_orders";
    public static final String INSUFFICIENT_REMAINING = "insufficient_remaining";
    public static final String VERSION_CONFLICT = "version_conflict";
    public static final String ALREADY_STARTED = "already_started";
    public static final String ORDERS_MOVED = "orders_moved";
    public static final String CLUSTER_REFUSED = "cluster_refused";
    public static final String RECOVERY_REFUSED = "recovery_refused";
    public static final String SNAPSHOT_REFUSED = "snapshot_refused";
    public static final String OTHER_HISTORY = "other_history";
    public static final String FLOWS_FORGOTTEN = "flows_forgotten";
    public static final String ORDER_MISMATCH = "order_mismatch";
    public static final String RATE_LIMITED = "rate_limited";
    public static final String OVERLOADED = "overloaded";
    public static final String MEMORY_FULL = "memory_full";
    public static final String DISK_FULL = "disk_full";
    public static final String INTERNAL = "internal";
    public static final String UNAVAILABLE = "unavailable";
    public static final String NOT_READY = "not_ready";
    public static final String RECOVERY_INTERRUPTED = "recovery_interrupted";
    public static final String OUTCOME_UNKNOWN = "outcome_unknown";
    public static final String TLS_REQUIRED = "tls_required";
    public static final String UNAUTHORISED = "unauthorised";
    public static final String FORBIDDEN = "forbidden";
    public static final String FOREIGN_PAGE = "foreign_page";
    public static final String PROXIED_REQUEST = "proxied_request";
    public static final String FILE_EMPTY = "file_empty";
    public static final String FILE_OF_OTHER_KIND = "file_of_other_kind";
    public static final String FILE_DAMAGED = "file_damaged";
    public static final String FILE_TOO_LARGE = "file_too_large";
    public static final String HEADINGS_MISSING = "headings_missing";
    public static final String HEADING_TWICE = "heading_twice";
    public static final String TIME_ZONE_NEEDED = "time_zone_needed";
    public static final String SHEET_NEEDED = "sheet_needed";
    public static final String MAPPING_NEEDED = "mapping_needed";
    public static final String WAITING_LIST_FULL = "waiting_list_full";
    public static final String DRAW_PENDING = "draw_pending";
    public static final String KEY_LIMIT = "key_limit";
    public static final String ORDER_WAITING = "order_waiting";
    public static final String POOLS_FIXED = "pools_fixed";
    public static final String PROMOTION_IN_USE = "promotion_in_use";
    public static final String PRICE_CHANGED = "price_changed";
    public static final String STALE_REVISION = "stale_revision";
    public static final String NOT_HELD = "not_held";
    public static final String SKU_MISMATCH = "sku_mismatch";

    private Codes() {}
}
