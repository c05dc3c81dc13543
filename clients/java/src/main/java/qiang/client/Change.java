package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * An entry of the change feed. Fields that its type lacks are null. Skip types that you do not know.
 *
 * @param type such as {@code order.granted} or {@code order.returned}
 * @param raw all fields as they were sent
 */
public record Change(
        String cursor,
        String type,
        Instant at,
        String orderId,
        String promotionId,
        String pin,
        String reason,
        boolean paid,
        Instant payBy,
        List<Item> items,
        Map<String, Object> raw) {

    /** An item of an order. {@code released} is the number of units that the change gave back. */
    public record Item(String promotionId, Long quantity, long released, Long priceCents, String currency) {}

    static Change of(JsonObject json) {
        return new Change(
                json.string("cursor"),
                json.string("type"),
                json.time("at"),
                json.string("order_id"),
                json.string("promotion_id"),
                json.string("pin"),
                json.string("reason"),
                json.flag("paid"),
                json.time("pay_by"),
                json.objects("items", item -> new Item(
                        item.string("promotion_id"),
                        item.longOrNull("quantity"),
                        item.number("released"),
                        item.longOrNull("price_cents"),
                        item.string("currency"))),
                json.toMap());
    }
}
