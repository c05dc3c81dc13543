package qiang.client;

import java.time.Instant;
import java.util.List;

/**
 * A promotion with its counters.
 *
 * @param state {@code scheduled}, {@code active}, {@code sold_out}, {@code stopped}, {@code ended} or {@code deleted}
 */
public record Promotion(
        String promotionId,
        long kind,
        String title,
        List<String> skuIds,
        Instant startsAt,
        Instant endsAt,
        Limits limits,
        Rate rate,
        long paymentTimeoutMs,
        List<String> channels,
        Price price,
        long quantity,
        long added,
        long remaining,
        long held,
        long confirmed,
        long granted,
        long returned,
        String state,
        Long currentPriceCents,
        long version,
        Instant createdAt) {

    static Promotion of(JsonObject json) {
        return new Promotion(
                json.string("promotion_id"),
                json.number("kind"),
                json.string("title"),
                json.strings("sku_ids"),
                json.time("starts_at"),
                json.time("ends_at"),
                json.object("limits", Limits::of),
                json.object("rate", Rate::of),
                json.number("payment_timeout_ms"),
                json.strings("channels"),
                json.object("price", Price::of),
                json.number("quantity"),
                json.number("added"),
                json.number("remaining"),
                json.number("held"),
                json.number("confirmed"),
                json.number("granted"),
                json.number("returned"),
                json.string("state"),
                json.longOrNull("current_price_cents"),
                json.number("version"),
                json.time("created_at"));
    }
}
