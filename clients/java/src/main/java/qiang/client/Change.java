package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * An event of the change feed. Fields that its type lacks are null or empty. Skip types that you do not know.
 *
 * @param type such as {@code order.granted} or {@code order.returned}
 * @param raw all fields as they were sent
 * @param by the name of the token that made an audited change
 * @param orderIds in {@code buyer.erased}, the orders from which the account was removed
 * @param handedOverIds those of them that belong to another account now
 * @param receivedIds those of them that another account had grabbed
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
        Map<String, Object> raw,
        boolean drawEntry,
        boolean served,
        String by,
        List<String> orderIds,
        List<String> handedOverIds,
        List<String> receivedIds) {

    /** A change that concerns no waiting list, token or erasure. */
    public Change(
            String cursor, String type, Instant at, String orderId, String promotionId, String pin, String reason,
            boolean paid, Instant payBy, List<Item> items, Map<String, Object> raw) {
        this(
                cursor, type, at, orderId, promotionId, pin, reason, paid, payBy, items, raw, false, false, null,
                List.of(), List.of(), List.of());
    }

    /** An item of an order. {@code released} and {@code taken} are the units that the change gave back and added. */
    public record Item(
            String promotionId,
            Long quantity,
            long released,
            Long priceCents,
            String currency,
            long taken,
            List<AddedUnits> added) {

        /** An item without units from exchanges. */
        public Item(String promotionId, Long quantity, long released, Long priceCents, String currency) {
            this(promotionId, quantity, released, priceCents, currency, 0, List.of());
        }
    }

    /** All fields of this change, such as the amounts that it moved. */
    public Details.Change details() {
        return Details.Change.of(raw);
    }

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
                        item.string("currency"),
                        item.number("taken"),
                        item.objects("added", AddedUnits::of))),
                json.toMap(),
                json.flag("draw_entry"),
                json.flag("served"),
                json.string("by"),
                json.strings("order_ids"),
                json.strings("handed_over_ids"),
                json.strings("received_ids"));
    }
}
