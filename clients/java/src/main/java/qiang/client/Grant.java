package qiang.client;

import java.time.Instant;
import java.util.List;

/**
 * A granted grab.
 *
 * @param replayed an earlier attempt had been granted, which is a normal success
 * @param payBy when the reservation expires unless it is confirmed
 */
public record Grant(String orderId, boolean replayed, Instant payBy, List<Item> items) implements GrabResult {
    /** An item with the units that remained after the grab. It has a price if its promotion had one. */
    public record Item(String promotionId, long quantity, long remaining, Long priceCents, String currency) {}

    static Grant of(JsonObject json) {
        List<Item> items = json.objects("items", item -> new Item(
                item.string("promotion_id"),
                item.number("quantity"),
                item.number("remaining"),
                item.longOrNull("price_cents"),
                item.string("currency")));
        return new Grant(json.string("order_id"), json.flag("replayed"), json.time("pay_by"), items);
    }
}
