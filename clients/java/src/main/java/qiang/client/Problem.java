package qiang.client;

import java.util.List;

/**
 * An error response.
 *
 * @param code empty if the response came from something else than a node, such as a gateway
 * @param field the path of the invalid field
 * @param promotionId the promotion that rejected the request
 * @param order the existing order with this id
 * @param orders the orders that count towards the limit
 * @param oldest a cursor just before the oldest available change
 * @param history the current id of the change feed
 * @param key the name of the key that is missing or has reached its limit
 * @param retryAfterMs the wait after {@code rate_limited}; null if the node did not send it
 * @param requestId names the request in the logs of the node
 */
public record Problem(
        int status,
        String code,
        String detail,
        String field,
        String promotionId,
        Long remaining,
        Order order,
        List<String> orders,
        Long version,
        String oldest,
        String history,
        String key,
        Long retryAfterMs,
        String requestId) {

    /** A problem without a retry time or a request id. */
    public Problem(
            int status, String code, String detail, String field, String promotionId, Long remaining, Order order,
            List<String> orders, Long version, String oldest, String history, String key) {
        this(
                status, code, detail, field, promotionId, remaining, order, orders, version, oldest, history, key,
                null, null);
    }

    /** A problem that concerns no key. */
    public Problem(
            int status, String code, String detail, String field, String promotionId, Long remaining, Order order,
            List<String> orders, Long version, String oldest, String history) {
        this(
                status, code, detail, field, promotionId, remaining, order, orders, version, oldest, history, null);
    }

    static Problem of(int status, String code, String detail) {
        return new Problem(status, code, detail, null, null, null, null, List.of(), null, null, null);
    }

    static Problem of(int status, JsonObject json) {
        return new Problem(
                status,
                json.string("code"),
                json.string("detail"),
                json.string("field"),
                json.string("promotion_id"),
                json.longOrNull("remaining"),
                json.object("order", Order::of),
                json.strings("orders"),
                json.longOrNull("version"),
                json.string("oldest"),
                json.string("history"),
                json.string("key"),
                json.longOrNull("retry_after_ms"),
                null);
    }

    Problem withRequestId(String id) {
        return new Problem(
                status, code, detail, field, promotionId, remaining, order, orders, version, oldest, history, key,
                retryAfterMs, id);
    }

    String summary() {
        return status == 0 ? detail : status + " " + code + ": " + detail;
    }
}
