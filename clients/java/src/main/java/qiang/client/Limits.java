// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.HashMap;
import java.util.Map;

/** An absent or null value means no limit. */
public final class Limits extends JsonView {
    Limits(JsonObject json) {
        super(json);
    }

    public static final Limits NONE = of(Map.of());

    /** Adds a limit for each value of the key with this name, such as {@code card}. */
    public Limits withPerKey(String name, long units) {
        Map<String, Long> keys = new HashMap<>(perKey());
        keys.put(name, units);
        return withPerKey(keys);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Limits of(Map<String, ?> fields) {
        return new Limits(JsonObject.copyOf(fields));
    }

    /** Maximum units per order. */
    public Long perOrder() {
        return json.longOrNull("per_order");
    }

    public Long getPerOrder() {
        return perOrder();
    }

    public Limits withPerOrder(long value) {
        return new Limits(json.with("per_order", value));
    }

    /** Maximum units across all held and confirmed orders of one pin (buyer account). */
    public Long perPin() {
        return json.longOrNull("per_pin");
    }

    public Long getPerPin() {
        return perPin();
    }

    public Limits withPerPin(long value) {
        return new Limits(json.with("per_pin", value));
    }

    /** Maximum units across all held and confirmed orders from one IP address. */
    public Long perIp() {
        return json.longOrNull("per_ip");
    }

    public Long getPerIp() {
        return perIp();
    }

    public Limits withPerIp(long value) {
        return new Limits(json.with("per_ip", value));
    }

    /** A pin with this many orders that expired unpaid gets no further orders. */
    public Long unpaidPerPin() {
        return json.longOrNull("unpaid_per_pin");
    }

    public Long getUnpaidPerPin() {
        return unpaidPerPin();
    }

    public Limits withUnpaidPerPin(long value) {
        return new Limits(json.with("unpaid_per_pin", value));
    }

    /**
     * IPv6 addresses that share a prefix of this length count as one ip. It is set to 64, a household's network,
     * when the promotion gets <code>limits.per_ip</code> or <code>rate.per_ip</code> without it. If it is absent,
     * each address counts separately.
     */
    public Long ipv6Prefix() {
        return json.longOrNull("ipv6_prefix");
    }

    public Long getIpv6Prefix() {
        return ipv6Prefix();
    }

    public Limits withIpv6Prefix(long value) {
        return new Limits(json.with("ipv6_prefix", value));
    }

    /** Maximum units for each value of a key, for up to four keys. A grab must carry every limited key. */
    public Map<String, Long> perKey() {
        return json.numbers("per_key");
    }

    public Map<String, Long> getPerKey() {
        return perKey();
    }

    public Limits withPerKey(Map<String, Long> value) {
        return new Limits(json.with("per_key", value));
    }

    /**
     * If set, the limits per pin, ip and key count only the grants of this last period. If an order gets another
     * value for a key, that value's period is counted back from the order's grant.
     */
    public Long periodMs() {
        return json.longOrNull("period_ms");
    }

    public Long getPeriodMs() {
        return periodMs();
    }

    public Limits withPeriodMs(long value) {
        return new Limits(json.with("period_ms", value));
    }

    /** Whether a buyer's own cancel of an unpaid order counts towards <code>unpaid_per_pin</code>. */
    public boolean unpaidCountsCancels() {
        return json.flag("unpaid_counts_cancels");
    }

    public boolean getUnpaidCountsCancels() {
        return unpaidCountsCancels();
    }

    public Limits withUnpaidCountsCancels(boolean value) {
        return new Limits(json.with("unpaid_counts_cancels", value));
    }

    /**
     * Whether waiting orders count towards these limits. Defaults to true, and is shown only if false. If false,
     * the limits are checked again when an order is served, and an account can have one order on each list.
     */
    public Boolean countWaiting() {
        return json.flagOrNull("count_waiting");
    }

    public Boolean getCountWaiting() {
        return countWaiting();
    }

    public Limits withCountWaiting(boolean value) {
        return new Limits(json.with("count_waiting", value));
    }
}
