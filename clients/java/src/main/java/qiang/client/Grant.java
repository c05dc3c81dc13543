// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

public final class Grant extends JsonView implements GrabResult {
    Grant(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Grant of(Map<String, ?> fields) {
        return new Grant(JsonObject.copyOf(fields));
    }

    public String orderId() {
        return json.string("order_id");
    }

    public String getOrderId() {
        return orderId();
    }

    /** Whether this is an idempotent replay: the order was already granted, and no more units were reserved. */
    public boolean replayed() {
        return json.flag("replayed");
    }

    public boolean getReplayed() {
        return replayed();
    }

    /** The reservation expires unless the order is confirmed by this time. */
    public Instant payBy() {
        return json.time("pay_by");
    }

    public Instant getPayBy() {
        return payBy();
    }

    public List<Grant.Item> items() {
        return json.objects("items", Grant.Item::new);
    }

    public List<Grant.Item> getItems() {
        return items();
    }

    /**
     * Present and true in the replay of a grab without <code>replace</code>, if the order now has other items or
     * another pin.
     */
    public boolean changed() {
        return json.flag("changed");
    }

    public boolean getChanged() {
        return changed();
    }

    /**
     * The order as it is now. Present with <code>changed</code>, and if a grab with <code>replace</code> found an
     * existing order.
     */
    public Order order() {
        return json.object("order", Order::new);
    }

    public Order getOrder() {
        return order();
    }

    public static final class Item extends JsonView {
        Item(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Item of(Map<String, ?> fields) {
            return new Item(JsonObject.copyOf(fields));
        }

        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        public long quantity() {
            return json.number("quantity");
        }

        public long getQuantity() {
            return quantity();
        }

        /**
         * Units that remained after this line was granted. With <code>replace</code>, the units that remain now, also
         * in a retry.
         */
        public long remaining() {
            return json.number("remaining");
        }

        public long getRemaining() {
            return remaining();
        }

        /** What one unit cost when it was granted, in minor units. Absent if the promotion had no price. */
        public Long priceCents() {
            return json.longOrNull("price_cents");
        }

        public Long getPriceCents() {
            return priceCents();
        }

        /** ISO 4217 code. */
        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
        }
    }
}
