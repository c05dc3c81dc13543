package qiang.client;

import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** A request for units, such as {@code Grab.order("o-1").pin("alice").ip(ip).channel("app").item("phone", 1)}. */
public final class Grab {
    final String orderId;
    final Map<String, Object> fields = new LinkedHashMap<>();
    final List<Map<String, Object>> items = new ArrayList<>();
    private final Map<String, String> keys = new LinkedHashMap<>();

    private Grab(String orderId) {
        this.orderId = Objects.requireNonNull(orderId, "orderId");
        fields.put("order_id", orderId);
        fields.put("items", items);
    }

    /** The order id is the idempotency key. Choose it before the call, and store it with your order. */
    public static Grab order(String orderId) {
        return new Grab(orderId);
    }

    /** The buyer's account id. */
    public Grab pin(String pin) {
        fields.put("pin", pin);
        return this;
    }

    /** The buyer's IP address. */
    public Grab ip(String ip) {
        fields.put("ip", ip);
        return this;
    }

    /** The sales channel: {@code app}, {@code wechat}, {@code qq}, {@code web}, or a declared one. */
    public Grab channel(String channel) {
        fields.put("channel", channel);
        return this;
    }

    /** Adds a key of the buyer for {@link Limits#perKey}, such as the fingerprint of a payment card. */
    public Grab key(String name, String value) {
        keys.put(Objects.requireNonNull(name, "name"), value);
        fields.put("keys", keys);
        return this;
    }

    /** Adds an item. Either all items are granted or none is. */
    public Grab item(String promotionId, long quantity) {
        items.add(Map.of("promotion_id", promotionId, "quantity", quantity));
        return this;
    }

    /**
     * Adds a line of a cart, with the SKUs that it sells. The grab is refused with {@code sku_mismatch} unless the
     * promotion has each of them. An empty list is an error. Only {@link QiangClient#reserve} accepts a total.
     */
    public Grab line(Line line, Collection<String> skuIds) {
        Map<String, Object> item = new LinkedHashMap<>(line.toJson());
        item.put("sku_ids", List.copyOf(skuIds));
        items.add(item);
        return this;
    }

    /** Adds lines whose SKUs are not checked. Only {@link QiangClient#reserve} accepts lines with totals. */
    public Grab lines(Collection<Line> lines) {
        lines.forEach(line -> items.add(line.toJson()));
        return this;
    }

    /** For {@link QiangClient#reserve}: a number that increases with each call. The default is the time of the call. */
    public Grab revision(long revision) {
        fields.put("revision", revision);
        return this;
    }
}
