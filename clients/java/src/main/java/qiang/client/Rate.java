package qiang.client;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;

/**
 * A rate limit on grab attempts. It needs at least one of its three limits.
 *
 * @param attempts the attempts of all callers per window; null means the cluster's default
 * @param perPin the attempts of one account; null means no limit
 * @param perIp the attempts from one IP address; null means no limit
 */
public record Rate(long windowMs, Long attempts, Long perPin, Long perIp) {
    /** Limits all callers together. */
    public Rate(long windowMs, long attempts) {
        this(windowMs, attempts, null, null);
    }

    /** Starts a rate that limits only single callers, such as {@code Rate.window(1000).withPerPin(3)}. */
    public static Rate window(long windowMs) {
        return new Rate(windowMs, null, null, null);
    }

    public Rate withPerPin(long limit) {
        return new Rate(windowMs, attempts, limit, perIp);
    }

    public Rate withPerIp(long limit) {
        return new Rate(windowMs, attempts, perPin, limit);
    }

    static Rate of(JsonObject json) {
        return new Rate(
                json.number("window_ms"),
                json.longOrNull("attempts"),
                json.longOrNull("per_pin"),
                json.longOrNull("per_ip"));
    }

    Map<String, Object> toJson() {
        Map<String, Object> json = new LinkedHashMap<>();
        json.put("window_ms", windowMs);
        json.put("attempts", attempts);
        json.put("per_pin", perPin);
        json.put("per_ip", perIp);
        json.values().removeIf(Objects::isNull);
        return json;
    }
}
