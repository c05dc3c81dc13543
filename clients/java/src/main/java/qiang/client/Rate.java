// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

/**
 * Rate limit: the number of grab attempts allowed per window. At least one of <code>attempts</code>,
 * <code>per_pin</code> and <code>per_ip</code> is needed.
 */
public final class Rate extends JsonView {
    Rate(JsonObject json) {
        super(json);
    }

    /** Limits all callers together. */
    public Rate(long windowMs, long attempts) {
        this(new JsonObject(Map.of("window_ms", windowMs, "attempts", attempts)));
    }

    /** Starts a rate that limits only single callers, such as {@code Rate.window(1000).withPerPin(3)}. */
    public static Rate window(long windowMs) {
        return of(Map.of("window_ms", windowMs));
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Rate of(Map<String, ?> fields) {
        return new Rate(JsonObject.copyOf(fields));
    }

    public long windowMs() {
        return json.number("window_ms");
    }

    public long getWindowMs() {
        return windowMs();
    }

    public Rate withWindowMs(long value) {
        return new Rate(json.with("window_ms", value));
    }

    public Long attempts() {
        return json.longOrNull("attempts");
    }

    public Long getAttempts() {
        return attempts();
    }

    public Rate withAttempts(long value) {
        return new Rate(json.with("attempts", value));
    }

    /** Attempts of one pin. Its refusals do not count in <code>attempts</code>. */
    public Long perPin() {
        return json.longOrNull("per_pin");
    }

    public Long getPerPin() {
        return perPin();
    }

    public Rate withPerPin(long value) {
        return new Rate(json.with("per_pin", value));
    }

    /** Attempts from one IP address. Its refusals do not count in <code>attempts</code>. */
    public Long perIp() {
        return json.longOrNull("per_ip");
    }

    public Long getPerIp() {
        return perIp();
    }

    public Rate withPerIp(long value) {
        return new Rate(json.with("per_ip", value));
    }
}
