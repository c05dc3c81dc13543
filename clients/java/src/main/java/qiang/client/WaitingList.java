// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

public final class WaitingList extends JsonView {
    WaitingList(JsonObject json) {
        super(json);
    }

    /** Lets up to {@code max} orders wait for units. */
    public WaitingList(long max) {
        this(new JsonObject(Map.of("max", max)));
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static WaitingList of(Map<String, ?> fields) {
        return new WaitingList(JsonObject.copyOf(fields));
    }

    /** The most waiting orders. */
    public long max() {
        return json.number("max");
    }

    public long getMax() {
        return max();
    }

    public WaitingList withMax(long value) {
        return new WaitingList(json.with("max", value));
    }

    /**
     * Whether free units are kept for the first order until there are enough for it. Defaults to false, and is
     * shown only if true. Orders that exceed a pool's total quantity are skipped. After eight such orders of
     * decreasing size, the list may keep up to the eighth one's quantity, so a grab may get <code>sold_out</code>
     * although the pool has spare units.
     */
    public Boolean strict() {
        return json.flagOrNull("strict");
    }

    public Boolean getStrict() {
        return strict();
    }

    public WaitingList withStrict(boolean value) {
        return new WaitingList(json.with("strict", value));
    }

    /**
     * The payment timeout of a served order, in place of the promotion's. If it is set, a served order that stays
     * unpaid does not count towards <code>unpaid_per_pin</code>.
     */
    public Long paymentTimeoutMs() {
        return json.longOrNull("payment_timeout_ms");
    }

    public Long getPaymentTimeoutMs() {
        return paymentTimeoutMs();
    }

    public WaitingList withPaymentTimeoutMs(long value) {
        return new WaitingList(json.with("payment_timeout_ms", value));
    }
}
