package qiang.client;

/** The codes of business refusals. A newer server may add others. */
public final class Codes {
    public static final String PROMOTION_NOT_FOUND = "promotion_not_found";
    public static final String NOT_STARTED = "not_started";
    public static final String ENDED = "ended";
    public static final String STOPPED = "stopped";
    public static final String DELETED = "deleted";
    public static final String CHANNEL_CLOSED = "channel_closed";
    public static final String RATE_LIMITED = "rate_limited";
    public static final String ORDER_LIMIT = "order_limit";
    public static final String PIN_LIMIT = "pin_limit";
    public static final String UNPAID_LIMIT = "unpaid_limit";
    public static final String IP_LIMIT = "ip_limit";
    public static final String KEY_LIMIT = "key_limit";
    public static final String SOLD_OUT = "sold_out";
    public static final String WAITING_LIST_FULL = "waiting_list_full";
    public static final String DRAW_PENDING = "draw_pending";
    public static final String ORDER_WAITING = "order_waiting";
    public static final String ORDER_NOT_FOUND = "order_not_found";
    public static final String ORDER_RETURNED = "order_returned";
    public static final String ORDER_CONFIRMED = "order_confirmed";
    public static final String ORDER_MISMATCH = "order_mismatch";

    private Codes() {}
}
