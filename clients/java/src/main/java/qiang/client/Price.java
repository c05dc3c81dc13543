package qiang.client;

import java.util.Map;

/** The price of one unit. */
public record Price(long originalCents, long promotionCents, String currency) {
    /** A price without a higher original price. */
    public static Price single(long cents, String currency) {
        return new Price(cents, cents, currency);
    }

    static Price of(JsonObject json) {
        return new Price(json.number("original_cents"), json.number("promotion_cents"), json.string("currency"));
    }

    Map<String, Object> toJson() {
        return Map.of("original_cents", originalCents, "promotion_cents", promotionCents, "currency", currency);
    }
}
