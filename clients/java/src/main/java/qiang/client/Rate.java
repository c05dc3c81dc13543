package qiang.client;

import java.util.Map;

/** A rate limit on grab attempts. */
public record Rate(long windowMs, long attempts) {
    static Rate of(JsonObject json) {
        return new Rate(json.number("window_ms"), json.number("attempts"));
    }

    Map<String, Object> toJson() {
        return Map.of("window_ms", windowMs, "attempts", attempts);
    }
}
