package qiang.client;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;

/** The purchase limits of a promotion, in which null means no limit. Start with {@link #NONE}. */
public record Limits(
        Long perOrder,
        Long perPin,
        Long perIp,
        Long unpaidPerPin,
        Long ipv6Prefix,
        Map<String, Long> perKey,
        Long periodMs,
        boolean unpaidCountsCancels) {

    public static final Limits NONE = new Limits(null, null, null, null, null);

    /** Copies {@code perKey}, which is empty if no key is limited. */
    public Limits {
        perKey = perKey == null ? Map.of() : Map.copyOf(perKey);
    }

    /** Limits without keys or a period. */
    public Limits(Long perOrder, Long perPin, Long perIp, Long unpaidPerPin, Long ipv6Prefix) {
        this(perOrder, perPin, perIp, unpaidPerPin, ipv6Prefix, null, null, false);
    }

    public Limits withPerOrder(long units) {
        return new Limits(units, perPin, perIp, unpaidPerPin, ipv6Prefix, perKey, periodMs, unpaidCountsCancels);
    }

    public Limits withPerPin(long units) {
        return new Limits(perOrder, units, perIp, unpaidPerPin, ipv6Prefix, perKey, periodMs, unpaidCountsCancels);
    }

    public Limits withPerIp(long units) {
        return new Limits(perOrder, perPin, units, unpaidPerPin, ipv6Prefix, perKey, periodMs, unpaidCountsCancels);
    }

    public Limits withUnpaidPerPin(long orders) {
        return new Limits(perOrder, perPin, perIp, orders, ipv6Prefix, perKey, periodMs, unpaidCountsCancels);
    }

    public Limits withIpv6Prefix(long bits) {
        return new Limits(perOrder, perPin, perIp, unpaidPerPin, bits, perKey, periodMs, unpaidCountsCancels);
    }

    /** Adds a limit for each value of the key with this name, such as {@code card}. */
    public Limits withPerKey(String name, long units) {
        Map<String, Long> keys = new HashMap<>(perKey);
        keys.put(name, units);
        return new Limits(perOrder, perPin, perIp, unpaidPerPin, ipv6Prefix, keys, periodMs, unpaidCountsCancels);
    }

    /** The limits per pin, IP address and key count only the grants of this last period. */
    public Limits withPeriodMs(long period) {
        return new Limits(perOrder, perPin, perIp, unpaidPerPin, ipv6Prefix, perKey, period, unpaidCountsCancels);
    }

    /** Whether a buyer's own cancel of an unpaid order counts towards {@code unpaidPerPin}. */
    public Limits withUnpaidCountsCancels(boolean counts) {
        return new Limits(perOrder, perPin, perIp, unpaidPerPin, ipv6Prefix, perKey, periodMs, counts);
    }

    static Limits of(JsonObject json) {
        return new Limits(
                json.longOrNull("per_order"),
                json.longOrNull("per_pin"),
                json.longOrNull("per_ip"),
                json.longOrNull("unpaid_per_pin"),
                json.longOrNull("ipv6_prefix"),
                json.object("per_key", JsonObject::numbers),
                json.longOrNull("period_ms"),
                json.flag("unpaid_counts_cancels"));
    }

    Map<String, Object> toJson() {
        Map<String, Object> json = new LinkedHashMap<>();
        json.put("per_order", perOrder);
        json.put("per_pin", perPin);
        json.put("per_ip", perIp);
        json.put("unpaid_per_pin", unpaidPerPin);
        json.put("ipv6_prefix", ipv6Prefix);
        json.put("per_key", perKey.isEmpty() ? null : perKey);
        json.put("period_ms", periodMs);
        json.put("unpaid_counts_cancels", unpaidCountsCancels ? Boolean.TRUE : null);
        // An older node rejects a field that it does not know, even if its value is null.
        json.values().removeIf(Objects::isNull);
        return json;
    }
}
