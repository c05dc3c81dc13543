package qiang.client;

import java.time.Instant;
import java.util.List;

/**
 * An order. If it was cancelled before its grab, it has no buyer and no items.
 *
 * @param state {@code held}, {@code confirmed} or {@code returned}
 * @param reason why the order was returned
 */
public record Order(
        String orderId,
        String state,
        String pin,
        String ip,
        String channel,
        List<Item> items,
        Instant grantedAt,
        Instant payBy,
        Instant closedAt,
        String reason)
        implements OrderResult {

    /** An item has a price if its promotion had one. */
    public record Item(String promotionId, long quantity, Long priceCents, String currency) {}

    static Order of(JsonObject json) {
        return new Order(
                json.string("order_id"),
                json.string("state"),
                json.string("pin"),
                json.string("ip"),
                json.string("channel"),
                json.objects("items", item -> new Item(
                        item.string("promotion_id"),
                        item.number("quantity"),
                        item.longOrNull("price_cents"),
                        item.string("currency"))),
                json.time("granted_at"),
                json.time("pay_by"),
                json.time("closed_at"),
                json.string("reason"));
    }
}
