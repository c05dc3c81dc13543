package qiang.client;

import java.util.Map;
import java.util.Objects;

/**
 * A sale line of a cart or of a payment. {@link Grab#line} adds its SKUs to a reservation.
 *
 * @param totalCents the price of all its units, in minor units; null if qiang need not check it
 * @param currency null if the total is
 */
public record Line(String promotionId, long quantity, Long totalCents, String currency) {
    /** Checks that a total and its currency come together. */
    public Line {
        Objects.requireNonNull(promotionId, "promotionId");
        if ((totalCents == null) != (currency == null)) {
            throw new IllegalArgumentException("a line needs both a total and a currency, or neither");
        }
    }

    /** A line without a total. */
    public Line(String promotionId, long quantity) {
        this(promotionId, quantity, null, null);
    }

    static Line of(JsonObject json) {
        return new Line(
                json.string("promotion_id"), json.number("quantity"), json.longOrNull("total_cents"),
                json.string("currency"));
    }

    Map<String, Object> toJson() {
        if (totalCents == null) {
            return Map.of("promotion_id", promotionId, "quantity", quantity);
        }
        return Map.of(
                "promotion_id", promotionId, "quantity", quantity, "total_cents", totalCents, "currency", currency);
    }

    long totalOrZero() {
        return totalCents == null ? 0 : totalCents;
    }

    /** A line without a total stays without one. */
    Line resized(long units, long total) {
        return totalCents == null ? new Line(promotionId, units) : new Line(promotionId, units, total, currency);
    }
}
