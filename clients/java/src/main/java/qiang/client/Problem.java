// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.List;
import java.util.Map;

/** An error, in the format of RFC 9457. */
public final class Problem extends JsonView {
    Problem(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Problem of(Map<String, ?> fields) {
        return new Problem(JsonObject.copyOf(fields));
    }

    public int status() {
        return (int) json.number("status");
    }

    public int getStatus() {
        return status();
    }

    /** A stable, machine-readable error code. */
    public String code() {
        return json.string("code");
    }

    public String getCode() {
        return code();
    }

    /** A human-readable explanation. */
    public String detail() {
        return json.string("detail");
    }

    public String getDetail() {
        return detail();
    }

    /** The path of the invalid field or parameter, such as <code>items[0].quantity</code>. */
    public String field() {
        return json.string("field");
    }

    public String getField() {
        return field();
    }

    /** The promotion that caused the refusal. */
    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }

    /** The promotion's remaining stock. */
    public Long remaining() {
        return json.longOrNull("remaining");
    }

    public Long getRemaining() {
        return remaining();
    }

    /** How long to wait before a retry. Unlike <code>Retry-After</code>, it is also in the results of a batch. */
    public Long retryAfterMs() {
        return json.longOrNull("retry_after_ms");
    }

    public Long getRetryAfterMs() {
        return retryAfterMs();
    }

    /** With <code>rate_limited</code>: present and true if the promotion is also sold out. Do not retry then. */
    public Boolean soldOut() {
        return json.flagOrNull("sold_out");
    }

    public Boolean getSoldOut() {
        return soldOut();
    }

    /** The existing order. */
    public Order order() {
        return json.object("order", Order::new);
    }

    public Order getOrder() {
        return order();
    }

    /**
     * Some of the orders that count towards the limit, or that prevent an erasure. For <code>ip_limit</code>, only
     * admins get this list.
     */
    public List<String> orders() {
        return json.strings("orders");
    }

    public List<String> getOrders() {
        return orders();
    }

    /** The current version. */
    public Long version() {
        return json.longOrNull("version");
    }

    public Long getVersion() {
        return version();
    }

    /** The cursor after which the retained flows start. */
    public String oldest() {
        return json.string("oldest");
    }

    public String getOldest() {
        return oldest();
    }

    /** The id of the current change feed. */
    public String history() {
        return json.string("history");
    }

    public String getHistory() {
        return history();
    }

    /**
     * With <code>other_history</code>: the cluster was restored from the request's history, and names
     * <code>shared_until</code> after its take-over.
     */
    public Boolean awaitsTakeOver() {
        return json.flagOrNull("awaits_take_over");
    }

    public Boolean getAwaitsTakeOver() {
        return awaitsTakeOver();
    }

    /**
     * With <code>other_history</code> after a restore: the last cursor that names the same change in the request's
     * history and in the current one.
     */
    public String sharedUntil() {
        return json.string("shared_until");
    }

    public String getSharedUntil() {
        return sharedUntil();
    }

    /**
     * With <code>shared_until</code>: the cursor at which the restored changes end. It is greater only if the
     * restore kept a part of the next log entry, whose changes have new cursors.
     */
    public String restoredUntil() {
        return json.string("restored_until");
    }

    public String getRestoredUntil() {
        return restoredUntil();
    }

    /** The name of the key that is missing or has reached its limit. */
    public String key() {
        return json.string("key");
    }

    public String getKey() {
        return key();
    }

    /** With <code>price_changed</code>: what the line costs. Absent if it has no price in a single currency. */
    public Long totalCents() {
        return json.longOrNull("total_cents");
    }

    public Long getTotalCents() {
        return totalCents();
    }

    /** The ISO 4217 code of <code>total_cents</code>. */
    public String currency() {
        return json.string("currency");
    }

    public String getCurrency() {
        return currency();
    }

    /** With <code>sku_mismatch</code>: the SKU that the promotion does not have. */
    public String skuId() {
        return json.string("sku_id");
    }

    public String getSkuId() {
        return skuId();
    }

    /**
     * With <code>unavailable</code>: present if the cluster is healthy, but supports this request only after all
     * its nodes are upgraded.
     */
    public Long requiredProtocol() {
        return json.longOrNull("required_protocol");
    }

    public Long getRequiredProtocol() {
        return requiredProtocol();
    }

    /** Names the request in the logs. */
    public String requestId() {
        return json.string("request_id");
    }

    public String getRequestId() {
        return requestId();
    }
}
