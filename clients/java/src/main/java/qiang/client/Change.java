// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/** One decision. Its other fields depend on its type. A fact that an older version did not record is null. */
public final class Change extends JsonView {
    Change(JsonObject json) {
        super(json);
    }

    /** A copy of all fields as they were sent. */
    public Map<String, Object> raw() {
        return json.copy().toMap();
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Change of(Map<String, ?> fields) {
        return new Change(JsonObject.copyOf(fields));
    }

    /** Increases in commit order, also when compared as a string. */
    public String cursor() {
        return json.string("cursor");
    }

    public String getCursor() {
        return cursor();
    }

    /** Later versions may add types. */
    public String type() {
        return json.string("type");
    }

    public String getType() {
        return type();
    }

    public Instant at() {
        return json.time("at");
    }

    public Instant getAt() {
        return at();
    }

    /** The name of the token that made the change, if the audit trail records it, or if the change is recovered. */
    public String by() {
        return json.string("by");
    }

    public String getBy() {
        return by();
    }

    /**
     * Present and true if a recovery has repeated a change that the cluster had lost. The change may or may not
     * have been delivered before, so skip it if you have the same type for the same order. In
     * <code>order.confirmed</code>, <code>at</code> is then the time of the payment.
     */
    public Boolean recovered() {
        return json.flagOrNull("recovered");
    }

    public Boolean getRecovered() {
        return recovered();
    }

    public String orderId() {
        return json.string("order_id");
    }

    public String getOrderId() {
        return orderId();
    }

    /** The buyer account after the change. Null if it was erased. */
    public String pin() {
        return json.string("pin");
    }

    public String getPin() {
        return pin();
    }

    /** The items of the whole order. */
    public List<Change.Item> items() {
        return json.objects("items", Change.Item::new);
    }

    public List<Change.Item> getItems() {
        return items();
    }

    /** What the change adds to the revenue of promotions. Absent if it moves no money. */
    public List<Amount> amounts() {
        return json.objects("amounts", Amount::new);
    }

    public List<Amount> getAmounts() {
        return amounts();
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

    /** The payment deadline. In <code>order.changed</code>, null unless it changed. */
    public Instant payBy() {
        return json.time("pay_by");
    }

    public Instant getPayBy() {
        return payBy();
    }

    /** In <code>order.changed</code>: the previous buyer account, if the order was handed over. */
    public String previousPin() {
        return json.string("previous_pin");
    }

    public String getPreviousPin() {
        return previousPin();
    }

    /** Why units were released, or why the promotion was closed. */
    public String reason() {
        return json.string("reason");
    }

    public String getReason() {
        return reason();
    }

    /** Whether the order had been paid. <code>amounts</code> shows what the buyer gets back. */
    public boolean paid() {
        return json.flag("paid");
    }

    public boolean getPaid() {
        return paid();
    }

    /** Whether all released units are on sale again. */
    public Boolean restocked() {
        return json.flagOrNull("restocked");
    }

    public Boolean getRestocked() {
        return restocked();
    }

    /** Only for a cancel without restocking: the items whose units were taken off sale. */
    public List<String> missing() {
        return json.strings("missing");
    }

    public List<String> getMissing() {
        return missing();
    }

    /** In <code>buyer.erased</code>: up to 256 orders from which an account was removed. */
    public List<String> orderIds() {
        return json.strings("order_ids");
    }

    public List<String> getOrderIds() {
        return orderIds();
    }

    /** The erased orders that the account had handed over. They keep their current <code>pin</code>. */
    public List<String> handedOverIds() {
        return json.strings("handed_over_ids");
    }

    public List<String> getHandedOverIds() {
        return handedOverIds();
    }

    /** The erased orders that another account had grabbed. They keep their <code>granted_pin</code>. */
    public List<String> receivedIds() {
        return json.strings("received_ids");
    }

    public List<String> getReceivedIds() {
        return receivedIds();
    }

    /** In <code>order.returned</code>: the cancel arrived before the grab, so no units were released. */
    public Boolean beforeGrab() {
        return json.flagOrNull("before_grab");
    }

    public Boolean getBeforeGrab() {
        return beforeGrab();
    }

    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }

    public Long quantity() {
        return json.longOrNull("quantity");
    }

    public Long getQuantity() {
        return quantity();
    }

    public Long addQuantity() {
        return json.longOrNull("add_quantity");
    }

    public Long getAddQuantity() {
        return addQuantity();
    }

    public Boolean stopped() {
        return json.flagOrNull("stopped");
    }

    public Boolean getStopped() {
        return stopped();
    }

    public Long kind() {
        return json.longOrNull("kind");
    }

    public Long getKind() {
        return kind();
    }

    public String title() {
        return json.string("title");
    }

    public String getTitle() {
        return title();
    }

    public List<String> skuIds() {
        return json.strings("sku_ids");
    }

    public List<String> getSkuIds() {
        return skuIds();
    }

    public Instant startsAt() {
        return json.time("starts_at");
    }

    public Instant getStartsAt() {
        return startsAt();
    }

    public Instant endsAt() {
        return json.time("ends_at");
    }

    public Instant getEndsAt() {
        return endsAt();
    }

    public Limits limits() {
        return json.object("limits", Limits::new);
    }

    public Limits getLimits() {
        return limits();
    }

    public Rate rate() {
        return json.object("rate", Rate::new);
    }

    public Rate getRate() {
        return rate();
    }

    public Long paymentTimeoutMs() {
        return json.longOrNull("payment_timeout_ms");
    }

    public Long getPaymentTimeoutMs() {
        return paymentTimeoutMs();
    }

    /** Marks a call-off, whether it closes the promotion or finds it closed. The releases of its orders follow. */
    public CallOff callOff() {
        return json.object("call_off", CallOff::new);
    }

    public CallOff getCallOff() {
        return callOff();
    }

    /** Present and true if a new promotion has declared channels only because its request named no channels. */
    public Boolean defaultChannels() {
        return json.flagOrNull("default_channels");
    }

    public Boolean getDefaultChannels() {
        return defaultChannels();
    }

    /**
     * Present and true if a new promotion has <code>limits.ipv6_prefix</code> only because its request set a limit
     * per IP address.
     */
    public Boolean defaultIpv6Prefix() {
        return json.flagOrNull("default_ipv6_prefix");
    }

    public Boolean getDefaultIpv6Prefix() {
        return defaultIpv6Prefix();
    }

    public List<String> channels() {
        return json.strings("channels");
    }

    public List<String> getChannels() {
        return channels();
    }

    public Price price() {
        return json.object("price", Price::new);
    }

    public Price getPrice() {
        return price();
    }

    public WaitingList waitingList() {
        return json.object("waiting_list", WaitingList::new);
    }

    public WaitingList getWaitingList() {
        return waitingList();
    }

    public Draw draw() {
        return json.object("draw", Draw::new);
    }

    public Draw getDraw() {
        return draw();
    }

    /** The quantity of the last import that corrected it. Absent otherwise. */
    public Long importedQuantity() {
        return json.longOrNull("imported_quantity");
    }

    public Long getImportedQuantity() {
        return importedQuantity();
    }

    /** The promotions whose stock and limits this one shares. */
    public List<String> pools() {
        return json.strings("pools");
    }

    public List<String> getPools() {
        return pools();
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

    /**
     * In <code>order.waiting</code>: 16 hexadecimal digits that increase with the time of arrival. All zeros for an
     * order that entered a draw.
     */
    public String ticket() {
        return json.string("ticket");
    }

    public String getTicket() {
        return ticket();
    }

    /**
     * In <code>order.changed</code>: 1 if the change moved a waiting order to the front of its list. Otherwise
     * absent.
     */
    public Long position() {
        return json.longOrNull("position");
    }

    public Long getPosition() {
        return position();
    }

    /** The units that the items take from pools. */
    public List<PoolItem> poolItems() {
        return json.objects("pool_items", PoolItem::new);
    }

    public List<PoolItem> getPoolItems() {
        return poolItems();
    }

    /**
     * The order's limited keys, when it is granted or joins a list. In <code>order.changed</code>, only the keys
     * that were added or got another value.
     */
    public List<KeyHash> keyHashes() {
        return json.objects("key_hashes", KeyHash::new);
    }

    public List<KeyHash> getKeyHashes() {
        return keyHashes();
    }

    /** In <code>order.granted</code>: present and true if the order had expired or was emptied, and is held again. */
    public Boolean again() {
        return json.flagOrNull("again");
    }

    public Boolean getAgain() {
        return again();
    }

    /**
     * Present and true if a call-off refuses the late payments of all earlier orders, before or after
     * <code>ends_at</code>.
     */
    public Boolean afterEnd() {
        return json.flagOrNull("after_end");
    }

    public Boolean getAfterEnd() {
        return afterEnd();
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

        /** The order's units. In <code>order.changed</code>, the units that it keeps. */
        public Long quantity() {
            return json.longOrNull("quantity");
        }

        public Long getQuantity() {
            return quantity();
        }

        /** In <code>order.returned</code> and <code>order.changed</code>: the units that this change released. */
        public long released() {
            return json.number("released");
        }

        public long getReleased() {
            return released();
        }

        /** The unit price at the time of the grant. */
        public Long priceCents() {
            return json.longOrNull("price_cents");
        }

        public Long getPriceCents() {
            return priceCents();
        }

        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
        }

        /** In <code>order.changed</code>: the units that this exchange added. */
        public long taken() {
            return json.number("taken");
        }

        public long getTaken() {
            return taken();
        }

        /** The units that exchanges added, which <code>quantity</code> includes. */
        public List<AddedUnits> added() {
            return json.objects("added", AddedUnits::new);
        }

        public List<AddedUnits> getAdded() {
            return added();
        }
    }
}
