package qiang.client;

import java.util.LinkedHashMap;
import java.util.Map;

/** The purchase limits of a promotion, in which null means no limit. Start with {@link #NONE}. */
public record Limits(Long perOrder, Long perPin, Long perIp, Long unpaidPerPin, Long ipv6Prefix) {
    public static final Limits NONE = new Limits(null, null, null, null, null);

    public Limits withPerOrder(long units) {
        return new Limits(units, perPin, perIp, unpaidPerPin, ipv6Prefix);
    }

    public Limits withPerPin(long units) {
        return new Limits(perOrder, units, perIp, unpaidPerPin, ipv6Prefix);
    }

    public Limits withPerIp(long units) {
        return new Limits(perOrder, perPin, units, unpaidPerPin, ipv6Prefix);
    }

    public Limits withUnpaidPerPin(long orders) {
        return new Limits(perOrder, perPin, perIp, orders, ipv6Prefix);
    }

    public Limits withIpv6Prefix(long bits) {
        return new Limits(perOrder, perPin, perIp, unpaidPerPin, bits);
    }

    static Limits of(JsonObject json) {
        return new Limits(
                json.longOrNull("per_order"),
                json.longOrNull("per_pin"),
                json.longOrNull("per_ip"),
                json.longOrNull("unpaid_per_pin"),
                json.longOrNull("ipv6_prefix"));
    }

    Map<String, Object> toJson() {
        Map<String, Object> json = new LinkedHashMap<>();
        json.put("per_order", perOrder);
        json.put("per_pin", perPin);
        json.put("per_ip", perIp);
        json.put("unpaid_per_pin", unpaidPerPin);
        json.put("ipv6_prefix", ipv6Prefix);
        return json;
    }
}
