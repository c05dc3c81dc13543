// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

public final class Availability extends JsonView {
    Availability(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Availability of(Map<String, ?> fields) {
        return new Availability(JsonObject.copyOf(fields));
    }

    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }

    public String state() {
        return json.string("state");
    }

    public String getState() {
        return state();
    }

    /** Units still available. */
    public long remaining() {
        return json.number("remaining");
    }

    public long getRemaining() {
        return remaining();
    }

    public String priceState() {
        return json.string("price_state");
    }

    public String getPriceState() {
        return priceState();
    }

    public Long currentPriceCents() {
        return json.longOrNull("current_price_cents");
    }

    public Long getCurrentPriceCents() {
        return currentPriceCents();
    }

    /** ISO 4217. */
    public String currency() {
        return json.string("currency");
    }

    public String getCurrency() {
        return currency();
    }

    public Instant startsAt() {
        return json.time("starts_at");
    }

    public Instant getStartsAt() {
        return startsAt();
    }

    public Instant endsAt() {
        return json.time("ends_at");
    }

    public Instant getEndsAt() {
        return endsAt();
    }

    /** When this body was created. */
    public Instant serverTime() {
        return json.time("server_time");
    }

    public Instant getServerTime() {
        return serverTime();
    }

    /** The smallest remainder of the promotion and its pools. */
    public Long available() {
        return json.longOrNull("available");
    }

    public Long getAvailable() {
        return available();
    }

    /** Whether a grab of one unit would be granted, unless a purchase limit or a rate limit above 0 refuses it. */
    public Boolean buyable() {
        return json.flagOrNull("buyable");
    }

    public Boolean getBuyable() {
        return buyable();
    }

    /**
     * The error code that such a grab would get from the promotion or a pool: <code>not_started</code>,
     * <code>ended</code>, <code>stopped</code>, <code>deleted</code>, <code>channel_closed</code>,
     * <code>draw_pending</code>, <code>sold_out</code>, <code>rate_limited</code> if the rate limit is 0, or
     * <code>promotion_not_found</code> if a pool was purged. In a stale response, and while the cluster waits for
     * its take-over, <code>unavailable</code> unless one of these applies. Null if <code>buyable</code>.
     */
    public String reason() {
        return json.string("reason");
    }

    public String getReason() {
        return reason();
    }

    /** Whether a grab with <code>wait</code> can join the waiting list or enter the draw. */
    public Boolean waitingListOpen() {
        return json.flagOrNull("waiting_list_open");
    }

    public Boolean getWaitingListOpen() {
        return waitingListOpen();
    }

    /** The time of the draw, if the promotion has one. */
    public Instant drawAt() {
        return json.time("draw_at");
    }

    public Instant getDrawAt() {
        return drawAt();
    }

    /** Both amounts. Null if the promotion has no price, or if a caller without a token may not see it yet. */
    public Price price() {
        return json.object("price", Price::new);
    }

    public Price getPrice() {
        return price();
    }

    /** All units of the sale, sold or not. */
    public Long totalQuantity() {
        return json.longOrNull("total_quantity");
    }

    public Long getTotalQuantity() {
        return totalQuantity();
    }

    /**
     * The most units for one buyer: the lowest <code>per_pin</code> of the promotion and its pools. Null if there
     * is no such limit.
     */
    public Long limitPerPin() {
        return json.longOrNull("limit_per_pin");
    }

    public Long getLimitPerPin() {
        return limitPerPin();
    }

    /** True if the node has no leader, so the fields may be out of date. Only lists can be stale. */
    public Boolean stale() {
        return json.flagOrNull("stale");
    }

    public Boolean getStale() {
        return stale();
    }

    /** In a list, the requested SKUs under which the promotion was found. Absent from <code>/v1/availability</code>. */
    public List<String> skuIds() {
        return json.strings("sku_ids");
    }

    public List<String> getSkuIds() {
        return skuIds();
    }
}
