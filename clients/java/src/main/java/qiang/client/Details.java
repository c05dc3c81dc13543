// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/** Immutable objects with all fields of the API. Unlike the records, they can gain fields. */
public final class Details {
    private Details() {}

    /** An absent or null value means no limit. */
    public static final class Limits extends JsonView {
        public static final Limits EMPTY = of(Map.of());

        Limits(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Limits of(Map<String, ?> fields) {
            return new Limits(JsonObject.copyOf(fields));
        }

        /** Maximum units per order. */
        public Long perOrder() {
            return json.longOrNull("per_order");
        }

        public Long getPerOrder() {
            return perOrder();
        }

        public Limits withPerOrder(long value) {
            return new Limits(json.with("per_order", value));
        }

        /** Maximum units across all held and confirmed orders of one pin (buyer account). */
        public Long perPin() {
            return json.longOrNull("per_pin");
        }

        public Long getPerPin() {
            return perPin();
        }

        public Limits withPerPin(long value) {
            return new Limits(json.with("per_pin", value));
        }

        /** Maximum units across all held and confirmed orders from one IP address. */
        public Long perIp() {
            return json.longOrNull("per_ip");
        }

        public Long getPerIp() {
            return perIp();
        }

        public Limits withPerIp(long value) {
            return new Limits(json.with("per_ip", value));
        }

        /** A pin with this many orders that expired unpaid gets no further orders. */
        public Long unpaidPerPin() {
            return json.longOrNull("unpaid_per_pin");
        }

        public Long getUnpaidPerPin() {
            return unpaidPerPin();
        }

        public Limits withUnpaidPerPin(long value) {
            return new Limits(json.with("unpaid_per_pin", value));
        }

        /**
         * IPv6 addresses that share a prefix of this length count as one ip. It is set to 64, a household's
         * network, when the promotion gets <code>limits.per_ip</code> or <code>rate.per_ip</code> without it.
         * If it is absent, each address counts separately.
         */
        public Long ipv6Prefix() {
            return json.longOrNull("ipv6_prefix");
        }

        public Long getIpv6Prefix() {
            return ipv6Prefix();
        }

        public Limits withIpv6Prefix(long value) {
            return new Limits(json.with("ipv6_prefix", value));
        }

        /** Maximum units for each value of a key, for up to four keys. A grab must carry every limited key. */
        public Map<String, Long> perKey() {
            return json.object("per_key", JsonObject::numbers);
        }

        public Map<String, Long> getPerKey() {
            return perKey();
        }

        public Limits withPerKey(Map<String, Long> value) {
            return new Limits(json.with("per_key", value));
        }

        /** If set, the limits per pin, ip and key count only the grants of this last period. */
        public Long periodMs() {
            return json.longOrNull("period_ms");
        }

        public Long getPeriodMs() {
            return periodMs();
        }

        public Limits withPeriodMs(long value) {
            return new Limits(json.with("period_ms", value));
        }

        /** Whether a buyer's own cancel of an unpaid order counts towards <code>unpaid_per_pin</code>. */
        public Boolean unpaidCountsCancels() {
            return json.flagOrNull("unpaid_counts_cancels");
        }

        public Boolean getUnpaidCountsCancels() {
            return unpaidCountsCancels();
        }

        public Limits withUnpaidCountsCancels(boolean value) {
            return new Limits(json.with("unpaid_counts_cancels", value));
        }

        /**
         * Whether waiting orders count towards these limits. Defaults to true, and is shown only if false. If
         * false, the limits are checked again when an order is served, and an account can have one order on
         * each list.
         */
        public Boolean countWaiting() {
            return json.flagOrNull("count_waiting");
        }

        public Boolean getCountWaiting() {
            return countWaiting();
        }

        public Limits withCountWaiting(boolean value) {
            return new Limits(json.with("count_waiting", value));
        }
    }

    /**
     * Rate limit: the number of grab attempts allowed per window. At least one of <code>attempts</code>,
     * <code>per_pin</code> and <code>per_ip</code> is needed.
     */
    public static final class Rate extends JsonView {
        public static final Rate EMPTY = of(Map.of());

        Rate(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Rate of(Map<String, ?> fields) {
            return new Rate(JsonObject.copyOf(fields));
        }

        public long windowMs() {
            return json.number("window_ms");
        }

        public long getWindowMs() {
            return windowMs();
        }

        public Rate withWindowMs(long value) {
            return new Rate(json.with("window_ms", value));
        }

        public Long attempts() {
            return json.longOrNull("attempts");
        }

        public Long getAttempts() {
            return attempts();
        }

        public Rate withAttempts(long value) {
            return new Rate(json.with("attempts", value));
        }

        /** Attempts of one pin. Its refusals do not count in <code>attempts</code>. */
        public Long perPin() {
            return json.longOrNull("per_pin");
        }

        public Long getPerPin() {
            return perPin();
        }

        public Rate withPerPin(long value) {
            return new Rate(json.with("per_pin", value));
        }

        /** Attempts from one IP address. Its refusals do not count in <code>attempts</code>. */
        public Long perIp() {
            return json.longOrNull("per_ip");
        }

        public Long getPerIp() {
            return perIp();
        }

        public Rate withPerIp(long value) {
            return new Rate(json.with("per_ip", value));
        }
    }

    public static final class WaitingList extends JsonView {
        public static final WaitingList EMPTY = of(Map.of());

        WaitingList(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static WaitingList of(Map<String, ?> fields) {
            return new WaitingList(JsonObject.copyOf(fields));
        }

        /** The most waiting orders. */
        public long max() {
            return json.number("max");
        }

        public long getMax() {
            return max();
        }

        public WaitingList withMax(long value) {
            return new WaitingList(json.with("max", value));
        }

        /**
         * Whether free units are kept for the first order until there are enough for it. Defaults to false, and
         * is shown only if true.
         */
        public Boolean strict() {
            return json.flagOrNull("strict");
        }

        public Boolean getStrict() {
            return strict();
        }

        public WaitingList withStrict(boolean value) {
            return new WaitingList(json.with("strict", value));
        }

        /**
         * The payment timeout of a served order, in place of the promotion's. If it is set, a served order that
         * stays unpaid does not count towards <code>unpaid_per_pin</code>.
         */
        public Long paymentTimeoutMs() {
            return json.longOrNull("payment_timeout_ms");
        }

        public Long getPaymentTimeoutMs() {
            return paymentTimeoutMs();
        }

        public WaitingList withPaymentTimeoutMs(long value) {
            return new WaitingList(json.with("payment_timeout_ms", value));
        }
    }

    /** Units that an exchange added to an item, at the price of that time. */
    public static final class AddedUnits extends JsonView {
        AddedUnits(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static AddedUnits of(Map<String, ?> fields) {
            return new AddedUnits(JsonObject.copyOf(fields));
        }

        public long quantity() {
            return json.number("quantity");
        }

        public long getQuantity() {
            return quantity();
        }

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

        public Instant at() {
            return json.time("at");
        }

        public Instant getAt() {
            return at();
        }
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

    /** All that an order got back for a promotion in one currency, in minor units. */
    public static final class Refund extends JsonView {
        Refund(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Refund of(Map<String, ?> fields) {
            return new Refund(JsonObject.copyOf(fields));
        }

        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        /** ISO 4217 code. */
        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
        }

        public long refundedCents() {
            return json.number("refunded_cents");
        }

        public long getRefundedCents() {
            return refundedCents();
        }
    }

    /**
     * An order that was cancelled before its grab arrived has no buyer and no items. After an erasure,
     * <code>pin</code> and <code>ip</code> are null.
     */
    public static final class Order extends JsonView {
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

        public List<Item> items() {
            return json.objects("items", Item::new);
        }

        public List<Item> getItems() {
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
        public Boolean drawEntry() {
            return json.flagOrNull("draw_entry");
        }

        public Boolean getDrawEntry() {
            return drawEntry();
        }

        /** Only if the order joined a waiting list: whether it was granted its units. */
        public Boolean served() {
            return json.flagOrNull("served");
        }

        public Boolean getServed() {
            return served();
        }

        /** The highest revision that a grab with <code>replace</code> was granted. Absent if there was none. */
        public Long revision() {
            return json.longOrNull("revision");
        }

        public Long getRevision() {
            return revision();
        }

        /**
         * Present with <code>revision</code>. True if the order has expired or was emptied, and can be held
         * again.
         */
        public Boolean reusable() {
            return json.flagOrNull("reusable");
        }

        public Boolean getReusable() {
            return reusable();
        }
    }

    /** An error, in the format of RFC 9457. */
    public static final class Problem extends JsonView {
        Problem(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Problem of(Map<String, ?> fields) {
            return new Problem(JsonObject.copyOf(fields));
        }

        public long status() {
            return json.number("status");
        }

        public long getStatus() {
            return status();
        }

        /** A stable, machine-readable error code. */
        public String code() {
            return json.string("code");
        }

        public String getCode() {
            return code();
        }

        /** A human-readable explanation. */
        public String detail() {
            return json.string("detail");
        }

        public String getDetail() {
            return detail();
        }

        /** The path of the invalid field or parameter, such as <code>items[0].quantity</code>. */
        public String field() {
            return json.string("field");
        }

        public String getField() {
            return field();
        }

        /** The promotion that caused the refusal. */
        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        /** The promotion's remaining stock. */
        public Long remaining() {
            return json.longOrNull("remaining");
        }

        public Long getRemaining() {
            return remaining();
        }

        /**
         * How long to wait before a retry. Unlike <code>Retry-After</code>, it is also in the results of a
         * batch.
         */
        public Long retryAfterMs() {
            return json.longOrNull("retry_after_ms");
        }

        public Long getRetryAfterMs() {
            return retryAfterMs();
        }

        /**
         * With <code>rate_limited</code>: present and true if the promotion is also sold out. Do not retry
         * then.
         */
        public Boolean soldOut() {
            return json.flagOrNull("sold_out");
        }

        public Boolean getSoldOut() {
            return soldOut();
        }

        /** The existing order. */
        public Order order() {
            return json.object("order", Order::new);
        }

        public Order getOrder() {
            return order();
        }

        /**
         * Some of the orders that count towards the limit, or that prevent an erasure. For
         * <code>ip_limit</code>, only admins get this list.
         */
        public List<String> orders() {
            return json.strings("orders");
        }

        public List<String> getOrders() {
            return orders();
        }

        /** The current version. */
        public Long version() {
            return json.longOrNull("version");
        }

        public Long getVersion() {
            return version();
        }

        /** The cursor after which the retained flows start. */
        public String oldest() {
            return json.string("oldest");
        }

        public String getOldest() {
            return oldest();
        }

        /** The id of the current change feed. */
        public String history() {
            return json.string("history");
        }

        public String getHistory() {
            return history();
        }

        /** The name of the key that is missing or has reached its limit. */
        public String key() {
            return json.string("key");
        }

        public String getKey() {
            return key();
        }

        /** With <code>price_changed</code>: what the line costs. Absent if it has no price in a single currency. */
        public Long totalCents() {
            return json.longOrNull("total_cents");
        }

        public Long getTotalCents() {
            return totalCents();
        }

        /** The ISO 4217 code of <code>total_cents</code>. */
        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
        }

        /** With <code>sku_mismatch</code>: the SKU that the promotion does not have. */
        public String skuId() {
            return json.string("sku_id");
        }

        public String getSkuId() {
            return skuId();
        }

        /**
         * With <code>unavailable</code>: present if the cluster is healthy, but supports this request only
         * after all its nodes are upgraded.
         */
        public Long requiredProtocol() {
            return json.longOrNull("required_protocol");
        }

        public Long getRequiredProtocol() {
            return requiredProtocol();
        }

        /** Names the request in the logs. */
        public String requestId() {
            return json.string("request_id");
        }

        public String getRequestId() {
            return requestId();
        }
    }

    /** Orders are ranked by ascending SHA-256 of the seed's bytes followed by the order id. */
    public static final class Draw extends JsonView {
        Draw(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Draw of(Map<String, ?> fields) {
            return new Draw(JsonObject.copyOf(fields));
        }

        public Instant at() {
            return json.time("at");
        }

        public Instant getAt() {
            return at();
        }

        /** The SHA-256 of the seed's bytes, in hexadecimal. */
        public String commitment() {
            return json.string("commitment");
        }

        public String getCommitment() {
            return commitment();
        }

        /** 32 bytes in hexadecimal. Null until the draw has taken place. */
        public String seed() {
            return json.string("seed");
        }

        public String getSeed() {
            return seed();
        }
    }

    /** In minor units of the currency. If both amounts are equal, the promotion has one price. */
    public static final class Price extends JsonView {
        Price(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Price of(Map<String, ?> fields) {
            return new Price(JsonObject.copyOf(fields));
        }

        public long originalCents() {
            return json.number("original_cents");
        }

        public long getOriginalCents() {
            return originalCents();
        }

        public long promotionCents() {
            return json.number("promotion_cents");
        }

        public long getPromotionCents() {
            return promotionCents();
        }

        /** ISO 4217. */
        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
        }
    }

    /** Payments and refunds in one currency, in minor units. */
    public static final class Revenue extends JsonView {
        Revenue(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Revenue of(Map<String, ?> fields) {
            return new Revenue(JsonObject.copyOf(fields));
        }

        /** ISO 4217 code. */
        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
        }

        /**
         * All payments, including those that were refunded later. An exchange moves a payment to the promotion
         * of the new units.
         */
        public long paidCents() {
            return json.number("paid_cents");
        }

        public long getPaidCents() {
            return paidCents();
        }

        public long refundedCents() {
            return json.number("refunded_cents");
        }

        public long getRefundedCents() {
            return refundedCents();
        }
    }

    /** <code>original + added == remaining + held + confirmed</code> at all times. */
    public static final class Promotion extends JsonView {
        Promotion(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Promotion of(Map<String, ?> fields) {
            return new Promotion(JsonObject.copyOf(fields));
        }

        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        public long kind() {
            return json.number("kind");
        }

        public long getKind() {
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

        public long paymentTimeoutMs() {
            return json.number("payment_timeout_ms");
        }

        public long getPaymentTimeoutMs() {
            return paymentTimeoutMs();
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

        /** The same as <code>original</code>. */
        public long quantity() {
            return json.number("quantity");
        }

        public long getQuantity() {
            return quantity();
        }

        /** Units offered at creation. */
        public Long original() {
            return json.longOrNull("original");
        }

        public Long getOriginal() {
            return original();
        }

        /** Units added since creation. Negative if more were removed than added. */
        public long added() {
            return json.number("added");
        }

        public long getAdded() {
            return added();
        }

        /** Units still available. */
        public long remaining() {
            return json.number("remaining");
        }

        public long getRemaining() {
            return remaining();
        }

        /** Units reserved by unpaid orders. */
        public long held() {
            return json.number("held");
        }

        public long getHeld() {
            return held();
        }

        /** Attempts in the current rate-limit window. */
        public Long attempts() {
            return json.longOrNull("attempts");
        }

        public Long getAttempts() {
            return attempts();
        }

        /** Total units granted. */
        public long granted() {
            return json.number("granted");
        }

        public long getGranted() {
            return granted();
        }

        /** Total units returned. */
        public long returned() {
            return json.number("returned");
        }

        public long getReturned() {
            return returned();
        }

        /** Units in paid orders. */
        public long confirmed() {
            return json.number("confirmed");
        }

        public long getConfirmed() {
            return confirmed();
        }

        /**
         * Payments and refunds at the prices paid, for each currency. The units that members take from a pool
         * bring the pool no revenue.
         */
        public List<Revenue> revenue() {
            return json.has("revenue") ? json.objects("revenue", Revenue::new) : null;
        }

        public List<Revenue> getRevenue() {
            return revenue();
        }

        /** Whether <code>revenue</code> may lack payments from before an upgrade. */
        public Boolean revenueIncomplete() {
            return json.flagOrNull("revenue_incomplete");
        }

        public Boolean getRevenueIncomplete() {
            return revenueIncomplete();
        }

        public String state() {
            return json.string("state");
        }

        public String getState() {
            return state();
        }

        /** When it was called off. Only while it is <code>ended</code>. */
        public Instant calledOffAt() {
            return json.time("called_off_at");
        }

        public Instant getCalledOffAt() {
            return calledOffAt();
        }

        /**
         * Whether a grab of one unit would be granted, as in its availability. A member of a pool lacks this
         * field until an upgrade is complete.
         */
        public Boolean buyable() {
            return json.flagOrNull("buyable");
        }

        public Boolean getBuyable() {
            return buyable();
        }

        /** The error code that such a grab would get. Null if <code>buyable</code>. */
        public String reason() {
            return json.string("reason");
        }

        public String getReason() {
            return reason();
        }

        public String priceState() {
            return json.string("price_state");
        }

        public String getPriceState() {
            return priceState();
        }

        public Long currentPriceCents() {
            return json.longOrNull("current_price_cents");
        }

        public Long getCurrentPriceCents() {
            return currentPriceCents();
        }

        public Long shard() {
            return json.longOrNull("shard");
        }

        public Long getShard() {
            return shard();
        }

        /** Increases with every change to the terms, the quantity or the lifecycle. */
        public long version() {
            return json.number("version");
        }

        public long getVersion() {
            return version();
        }

        public Instant createdAt() {
            return json.time("created_at");
        }

        public Instant getCreatedAt() {
            return createdAt();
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

        /** The smallest remainder of the promotion and its pools. */
        public Long available() {
            return json.longOrNull("available");
        }

        public Long getAvailable() {
            return available();
        }

        /** Orders on the waiting list. Absent without a list. */
        public Long waiting() {
            return json.longOrNull("waiting");
        }

        public Long getWaiting() {
            return waiting();
        }

        /** Only in reads, and only while units are kept. */
        public Kept kept() {
            return json.object("kept", Kept::new);
        }

        public Kept getKept() {
            return kept();
        }

        /**
         * Only in the response to a creation or a change: what is valid, but probably not meant. Later versions
         * may add codes to these: <code>price_above_original</code>, <code>price_near_zero</code>,
         * <code>strict_without_per_order</code>, <code>key_added</code> and <code>no_ipv6_prefix</code>.
         */
        public List<String> warnings() {
            return json.strings("warnings");
        }

        public List<String> getWarnings() {
            return warnings();
        }

        /**
         * Only in the response to a creation or a change: the pools that keep the promotion from selling, if
         * any do.
         */
        public List<PoolWarning> poolWarnings() {
            return json.objects("pool_warnings", PoolWarning::new);
        }

        public List<PoolWarning> getPoolWarnings() {
            return poolWarnings();
        }
    }

    public static final class Availability extends JsonView {
        Availability(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Availability of(Map<String, ?> fields) {
            return new Availability(JsonObject.copyOf(fields));
        }

        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        public String state() {
            return json.string("state");
        }

        public String getState() {
            return state();
        }

        /** Units still available. */
        public long remaining() {
            return json.number("remaining");
        }

        public long getRemaining() {
            return remaining();
        }

        public String priceState() {
            return json.string("price_state");
        }

        public String getPriceState() {
            return priceState();
        }

        public Long currentPriceCents() {
            return json.longOrNull("current_price_cents");
        }

        public Long getCurrentPriceCents() {
            return currentPriceCents();
        }

        /** ISO 4217. */
        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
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

        /** When this body was created. */
        public Instant serverTime() {
            return json.time("server_time");
        }

        public Instant getServerTime() {
            return serverTime();
        }

        /** The smallest remainder of the promotion and its pools. */
        public Long available() {
            return json.longOrNull("available");
        }

        public Long getAvailable() {
            return available();
        }

        /**
         * Whether a grab of one unit would be granted, unless a purchase limit or a rate limit above 0 refuses
         * it.
         */
        public Boolean buyable() {
            return json.flagOrNull("buyable");
        }

        public Boolean getBuyable() {
            return buyable();
        }

        /**
         * The error code that such a grab would get from the promotion or a pool: <code>not_started</code>,
         * <code>ended</code>, <code>stopped</code>, <code>deleted</code>, <code>channel_closed</code>,
         * <code>draw_pending</code>, <code>sold_out</code>, <code>rate_limited</code> if the rate limit is 0,
         * or <code>promotion_not_found</code> if a pool was purged. In a stale response,
         * <code>unavailable</code> unless one of these applies. Null if <code>buyable</code>.
         */
        public String reason() {
            return json.string("reason");
        }

        public String getReason() {
            return reason();
        }

        /** Whether a grab with <code>wait</code> can join the waiting list or enter the draw. */
        public Boolean waitingListOpen() {
            return json.flagOrNull("waiting_list_open");
        }

        public Boolean getWaitingListOpen() {
            return waitingListOpen();
        }

        /** The time of the draw, if the promotion has one. */
        public Instant drawAt() {
            return json.time("draw_at");
        }

        public Instant getDrawAt() {
            return drawAt();
        }

        /** Both amounts. Null if the promotion has no price, or if a caller without a token may not see it yet. */
        public Price price() {
            return json.object("price", Price::new);
        }

        public Price getPrice() {
            return price();
        }

        /** All units of the sale, sold or not. */
        public Long totalQuantity() {
            return json.longOrNull("total_quantity");
        }

        public Long getTotalQuantity() {
            return totalQuantity();
        }

        /** The most units for one buyer. Null if there is no such limit. */
        public Long limitPerPin() {
            return json.longOrNull("limit_per_pin");
        }

        public Long getLimitPerPin() {
            return limitPerPin();
        }

        /** True if the node has no leader, so the fields may be out of date. Only lists can be stale. */
        public Boolean stale() {
            return json.flagOrNull("stale");
        }

        public Boolean getStale() {
            return stale();
        }

        /**
         * In a list, the requested SKUs under which the promotion was found. Absent from
         * <code>/v1/availability</code>.
         */
        public List<String> skuIds() {
            return json.strings("sku_ids");
        }

        public List<String> getSkuIds() {
            return skuIds();
        }
    }

    /** Remaining units that no grab can take, because they are kept for waiting orders. */
    public static final class Kept extends JsonView {
        Kept(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Kept of(Map<String, ?> fields) {
            return new Kept(JsonObject.copyOf(fields));
        }

        public long units() {
            return json.number("units");
        }

        public long getUnits() {
            return units();
        }

        /** The oldest order for which they are kept. */
        public String orderId() {
            return json.string("order_id");
        }

        public String getOrderId() {
            return orderId();
        }

        /** The promotion on whose list that order waits. */
        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }
    }

    /** What one decision pays and refunds for a promotion, in minor units. */
    public static final class Amount extends JsonView {
        Amount(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static Amount of(Map<String, ?> fields) {
            return new Amount(JsonObject.copyOf(fields));
        }

        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        /** ISO 4217 code. */
        public String currency() {
            return json.string("currency");
        }

        public String getCurrency() {
            return currency();
        }

        public long paidCents() {
            return json.number("paid_cents");
        }

        public long getPaidCents() {
            return paidCents();
        }

        /** What the buyer gets back. */
        public long refundedCents() {
            return json.number("refunded_cents");
        }

        public long getRefundedCents() {
            return refundedCents();
        }

        /**
         * Only for an exchange: the earlier payment that moves to this promotion, or away from it if negative.
         * The buyer neither pays nor gets it.
         */
        public Long movedCents() {
            return json.longOrNull("moved_cents");
        }

        public Long getMovedCents() {
            return movedCents();
        }
    }

    public static final class CallOff extends JsonView {
        CallOff(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static CallOff of(Map<String, ?> fields) {
            return new CallOff(JsonObject.copyOf(fields));
        }

        /** Also cancel paid orders. Defaults to false. */
        public Boolean refund() {
            return json.flagOrNull("refund");
        }

        public Boolean getRefund() {
            return refund();
        }
    }

    public static final class ChangeItem extends JsonView {
        ChangeItem(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static ChangeItem of(Map<String, ?> fields) {
            return new ChangeItem(JsonObject.copyOf(fields));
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
        public Long released() {
            return json.longOrNull("released");
        }

        public Long getReleased() {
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
        public Long taken() {
            return json.longOrNull("taken");
        }

        public Long getTaken() {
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

    public static final class KeyHash extends JsonView {
        KeyHash(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static KeyHash of(Map<String, ?> fields) {
            return new KeyHash(JsonObject.copyOf(fields));
        }

        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        public String name() {
            return json.string("name");
        }

        public String getName() {
            return name();
        }

        /** A salted hash of the value, in hexadecimal. */
        public String hash() {
            return json.string("hash");
        }

        public String getHash() {
            return hash();
        }
    }

    public static final class PoolItem extends JsonView {
        PoolItem(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static PoolItem of(Map<String, ?> fields) {
            return new PoolItem(JsonObject.copyOf(fields));
        }

        /** The pool. */
        public String promotionId() {
            return json.string("promotion_id");
        }

        public String getPromotionId() {
            return promotionId();
        }

        /** The items that take units from it. */
        public List<String> members() {
            return json.strings("members");
        }

        public List<String> getMembers() {
            return members();
        }

        public Long quantity() {
            return json.longOrNull("quantity");
        }

        public Long getQuantity() {
            return quantity();
        }

        public Long released() {
            return json.longOrNull("released");
        }

        public Long getReleased() {
            return released();
        }

        public Long taken() {
            return json.longOrNull("taken");
        }

        public Long getTaken() {
            return taken();
        }
    }

    /** One decision. Its other fields depend on its type. A fact that an older version did not record is null. */
    public static final class Change extends JsonView {
        Change(JsonObject json) {
            super(json);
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

        /** The name of the token that made the change, if the audit trail records it. */
        public String by() {
            return json.string("by");
        }

        public String getBy() {
            return by();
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
        public List<ChangeItem> items() {
            return json.objects("items", ChangeItem::new);
        }

        public List<ChangeItem> getItems() {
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
        public Boolean paid() {
            return json.flagOrNull("paid");
        }

        public Boolean getPaid() {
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

        /**
         * Marks a call-off, whether it closes the promotion or finds it closed. The releases of its orders
         * follow.
         */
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
         * Present and true if a new promotion has <code>limits.ipv6_prefix</code> only because its request set
         * a limit per IP address.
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
        public Boolean drawEntry() {
            return json.flagOrNull("draw_entry");
        }

        public Boolean getDrawEntry() {
            return drawEntry();
        }

        /** Only if the order joined a waiting list: whether it was granted its units. */
        public Boolean served() {
            return json.flagOrNull("served");
        }

        public Boolean getServed() {
            return served();
        }

        /**
         * In <code>order.waiting</code>: 16 hexadecimal digits that increase with the time of arrival. All
         * zeros for an order that entered a draw.
         */
        public String ticket() {
            return json.string("ticket");
        }

        public String getTicket() {
            return ticket();
        }

        /**
         * In <code>order.changed</code>: 1 if the change moved a waiting order to the front of its list.
         * Otherwise absent.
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
         * The order's limited keys, when it is granted or joins a list. In <code>order.changed</code>, only the
         * keys that were added or got another value.
         */
        public List<KeyHash> keyHashes() {
            return json.objects("key_hashes", KeyHash::new);
        }

        public List<KeyHash> getKeyHashes() {
            return keyHashes();
        }

        /**
         * In <code>order.granted</code>: present and true if the order had expired or was emptied, and is held
         * again.
         */
        public Boolean again() {
            return json.flagOrNull("again");
        }

        public Boolean getAgain() {
            return again();
        }

        /** Present and true in a call-off after <code>ends_at</code>. It stops late payments. */
        public Boolean afterEnd() {
            return json.flagOrNull("after_end");
        }

        public Boolean getAfterEnd() {
            return afterEnd();
        }
    }

    public static final class AvailabilityList extends JsonView {
        AvailabilityList(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static AvailabilityList of(Map<String, ?> fields) {
            return new AvailabilityList(JsonObject.copyOf(fields));
        }

        /** Sorted by start time. Unknown ids and SKUs without a promotion add nothing. */
        public List<Availability> promotions() {
            return json.objects("promotions", Availability::new);
        }

        public List<Availability> getPromotions() {
            return promotions();
        }

        /** True if the node has no leader. The list may then be out of date, and nothing is buyable. */
        public boolean stale() {
            return json.flag("stale");
        }

        public boolean getStale() {
            return stale();
        }

        /** When this body was created. */
        public Instant serverTime() {
            return json.time("server_time");
        }

        public Instant getServerTime() {
            return serverTime();
        }
    }

    /** A pool that keeps a promotion from selling. */
    public static final class PoolWarning extends JsonView {
        PoolWarning(JsonObject json) {
            super(json);
        }

        /** Takes the fields as the HTTP API has them, for example in a test. */
        public static PoolWarning of(Map<String, ?> fields) {
            return new PoolWarning(JsonObject.copyOf(fields));
        }

        public String pool() {
            return json.string("pool");
        }

        public String getPool() {
            return pool();
        }

        /**
         * <code>stopped</code>, <code>ended</code> or <code>deleted</code>: the pool's state when the promotion
         * starts, or now if it has started. <code>not_started</code>: the promotion ends before the pool
         * starts. Later versions may add codes.
         */
        public String code() {
            return json.string("code");
        }

        public String getCode() {
            return code();
        }
    }
}
