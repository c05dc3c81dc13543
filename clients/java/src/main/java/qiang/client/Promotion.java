// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/** <code>original + added == remaining + held + confirmed</code> at all times. */
public final class Promotion extends JsonView {
    Promotion(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Promotion of(Map<String, ?> fields) {
        return new Promotion(JsonObject.copyOf(fields));
    }

    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }

    public long kind() {
        return json.number("kind");
    }

    public long getKind() {
        return kind();
    }

    public String title() {
        return json.string("title");
    }

    public String getTitle() {
        return title();
    }

    public List<String> skuIds() {
        return json.strings("sku_ids");
    }

    public List<String> getSkuIds() {
        return skuIds();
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

    public Limits limits() {
        return json.object("limits", Limits::new);
    }

    public Limits getLimits() {
        return limits();
    }

    public Rate rate() {
        return json.object("rate", Rate::new);
    }

    public Rate getRate() {
        return rate();
    }

    public long paymentTimeoutMs() {
        return json.number("payment_timeout_ms");
    }

    public long getPaymentTimeoutMs() {
        return paymentTimeoutMs();
    }

    public List<String> channels() {
        return json.strings("channels");
    }

    public List<String> getChannels() {
        return channels();
    }

    public Price price() {
        return json.object("price", Price::new);
    }

    public Price getPrice() {
        return price();
    }

    /** The same as <code>original</code>. */
    public long quantity() {
        return json.number("quantity");
    }

    public long getQuantity() {
        return quantity();
    }

    /** Units offered at creation. */
    public Long original() {
        return json.longOrNull("original");
    }

    public Long getOriginal() {
        return original();
    }

    /** Units added since creation. Negative if more were removed than added. */
    public long added() {
        return json.number("added");
    }

    public long getAdded() {
        return added();
    }

    /** Units still available. */
    public long remaining() {
        return json.number("remaining");
    }

    public long getRemaining() {
        return remaining();
    }

    /** Units reserved by unpaid orders. */
    public long held() {
        return json.number("held");
    }

    public long getHeld() {
        return held();
    }

    /** Attempts in the current rate-limit window. */
    public Long attempts() {
        return json.longOrNull("attempts");
    }

    public Long getAttempts() {
        return attempts();
    }

    /** Total units granted. */
    public long granted() {
        return json.number("granted");
    }

    public long getGranted() {
        return granted();
    }

    /** Total units returned. */
    public long returned() {
        return json.number("returned");
    }

    public long getReturned() {
        return returned();
    }

    /** Units in paid orders. */
    public long confirmed() {
        return json.number("confirmed");
    }

    public long getConfirmed() {
        return confirmed();
    }

    /**
     * Payments and refunds at the prices paid, for each currency. The units that members take from a pool bring the
     * pool no revenue.
     */
    public List<Revenue> revenue() {
        return json.has("revenue") ? json.objects("revenue", Revenue::new) : null;
    }

    public List<Revenue> getRevenue() {
        return revenue();
    }

    /** Whether <code>revenue</code> may lack payments from before an upgrade, or exceeds 2^63 - 1 cents. */
    public Boolean revenueIncomplete() {
        return json.flagOrNull("revenue_incomplete");
    }

    public Boolean getRevenueIncomplete() {
        return revenueIncomplete();
    }

    public String state() {
        return json.string("state");
    }

    public String getState() {
        return state();
    }

    /** When it was called off. Only while it is <code>ended</code>. */
    public Instant calledOffAt() {
        return json.time("called_off_at");
    }

    public Instant getCalledOffAt() {
        return calledOffAt();
    }

    /**
     * Whether a grab of one unit would be granted, as in its availability. A member of a pool lacks this field
     * until an upgrade is complete.
     */
    public Boolean buyable() {
        return json.flagOrNull("buyable");
    }

    public Boolean getBuyable() {
        return buyable();
    }

    /** The error code that such a grab would get. Null if <code>buyable</code>. */
    public String reason() {
        return json.string("reason");
    }

    public String getReason() {
        return reason();
    }

    /** Every reason why nobody can buy, in the order in which a grab meets them. */
    public List<Obstacle> obstacles() {
        return json.objects("obstacles", Obstacle::new);
    }

    public List<Obstacle> getObstacles() {
        return obstacles();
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

    public Long shard() {
        return json.longOrNull("shard");
    }

    public Long getShard() {
        return shard();
    }

    /** Increases with every change to the terms, the quantity or the lifecycle. */
    public long version() {
        return json.number("version");
    }

    public long getVersion() {
        return version();
    }

    public Instant createdAt() {
        return json.time("created_at");
    }

    public Instant getCreatedAt() {
        return createdAt();
    }

    public WaitingList waitingList() {
        return json.object("waiting_list", WaitingList::new);
    }

    public WaitingList getWaitingList() {
        return waitingList();
    }

    public Draw draw() {
        return json.object("draw", Draw::new);
    }

    public Draw getDraw() {
        return draw();
    }

    /** The quantity of the last import that corrected it. Absent otherwise. */
    public Long importedQuantity() {
        return json.longOrNull("imported_quantity");
    }

    public Long getImportedQuantity() {
        return importedQuantity();
    }

    /** The promotions whose stock and limits this one shares. */
    public List<String> pools() {
        return json.strings("pools");
    }

    public List<String> getPools() {
        return pools();
    }

    /** The smallest remainder of the promotion and its pools. */
    public Long available() {
        return json.longOrNull("available");
    }

    public Long getAvailable() {
        return available();
    }

    /** Orders on the waiting list. Absent without a list. */
    public long waiting() {
        return json.number("waiting");
    }

    public long getWaiting() {
        return waiting();
    }

    /** Only in reads, and only while units are kept. */
    public Kept kept() {
        return json.object("kept", Kept::new);
    }

    public Kept getKept() {
        return kept();
    }

    /**
     * Only in the response to a creation or a change: what is valid, but probably not meant. Later versions may add
     * codes to these: <code>price_above_original</code>, <code>price_near_zero</code>,
     * <code>strict_without_per_order</code>, <code>key_added</code> and <code>no_ipv6_prefix</code>.
     */
    public List<String> warnings() {
        return json.strings("warnings");
    }

    public List<String> getWarnings() {
        return warnings();
    }

    /** Only in the response to a creation or a change: the pools that keep the promotion from selling, if any do. */
    public List<PoolWarning> poolWarnings() {
        return json.objects("pool_warnings", PoolWarning::new);
    }

    public List<PoolWarning> getPoolWarnings() {
        return poolWarnings();
    }
}
