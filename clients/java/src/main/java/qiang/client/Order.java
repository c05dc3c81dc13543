// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * An order that was cancelled before its grab arrived has no buyer and no items. After an erasure,
 * <code>pin</code> and <code>ip</code> are null.
 */
public final class Order extends JsonView implements OrderResult {
    Order(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Order of(Map<String, ?> fields) {
        return new Order(JsonObject.copyOf(fields));
    }

    public String orderId() {
        return json.string("order_id");
    }

    public String getOrderId() {
        return orderId();
    }

    public String state() {
        return json.string("state");
    }

    public String getState() {
        return state();
    }

    public String pin() {
        return json.string("pin");
    }

    public String getPin() {
        return pin();
    }

    public String ip() {
        return json.string("ip");
    }

    public String getIp() {
        return ip();
    }

    public String channel() {
        return json.string("channel");
    }

    public String getChannel() {
        return channel();
    }

    public List<Order.Item> items() {
        return json.objects("items", Order.Item::new);
    }

    public List<Order.Item> getItems() {
        return items();
    }

    public Instant grantedAt() {
        return json.time("granted_at");
    }

    public Instant getGrantedAt() {
        return grantedAt();
    }

    public Instant payBy() {
        return json.time("pay_by");
    }

    public Instant getPayBy() {
        return payBy();
    }

    public Instant closedAt() {
        return json.time("closed_at");
    }

    public Instant getClosedAt() {
        return closedAt();
    }

    public String reason() {
        return json.string("reason");
    }

    public String getReason() {
        return reason();
    }

    /** The time of payment. It stays after a refund. */
    public Instant confirmedAt() {
        return json.time("confirmed_at");
    }

    public Instant getConfirmedAt() {
        return confirmedAt();
    }

    /** All refunds, including those of items that are no longer listed. Absent if there are none. */
    public List<Refund> refunds() {
        return json.objects("refunds", Refund::new);
    }

    public List<Refund> getRefunds() {
        return refunds();
    }

    /** The items whose units the order's cancel took off sale. Absent if there are none. */
    public List<String> missing() {
        return json.strings("missing");
    }

    public List<String> getMissing() {
        return missing();
    }

    /** The place on the waiting list, from 1. Null before a draw, and once the order has left the list. */
    public Long position() {
        return json.longOrNull("position");
    }

    public Long getPosition() {
        return position();
    }

    /** Only if the order joined a waiting list: when it did. Null once it is served. */
    public Instant joinedAt() {
        return json.time("joined_at");
    }

    public Instant getJoinedAt() {
        return joinedAt();
    }

    /** Only if the order joined a waiting list: whether it entered the draw. */
    public boolean drawEntry() {
        return json.flag("draw_entry");
    }

    public boolean getDrawEntry() {
        return drawEntry();
    }

    /** Only if the order joined a waiting list: whether it was granted its units. */
    public boolean served() {
        return json.flag("served");
    }

    public boolean getServed() {
        return served();
    }

    /** The highest revision that a grab with <code>replace</code> was granted. Absent if there was none. */
    public Long revision() {
        return json.longOrNull("revision");
    }

    public Long getRevision() {
        return revision();
    }

    /** Present with <code>revision</code>. True if the order has expired or was emptied, and can be held again. */
    public Boolean reusable() {
        return json.flagOrNull("reusable");
    }

    public Boolean getReusable() {
        return reusable();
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

        /** What was refunded for this item, in its currency. Only the priced items of an order have it. */
        public Long refundedCents() {
            return json.longOrNull("refunded_cents");
        }

        public Long getRefundedCents() {
            return refundedCents();
        }

        /** The units that exchanges added, which <code>quantity</code> includes. */
        public List<AddedUnits> added() {
            return json.objects("added", AddedUnits::new);
        }

        public List<AddedUnits> getAdded() {
            return added();
        }

        /** The pools that the item takes its units from. Absent if there are none. */
        public List<String> pools() {
            return json.strings("pools");
        }

        public List<String> getPools() {
            return pools();
        }
    }
}
