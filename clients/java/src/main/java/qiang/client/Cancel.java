package qiang.client;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** The cancellation of an order, such as {@code Cancel.because(Cancel.Reason.USER)}. */
public final class Cancel {
    /** The buyer cancelled, the real stock is missing, or another system failed. */
    public enum Reason {
        USER,
        STOCK,
        DOWNSTREAM
    }

    final Map<String, Object> fields = new LinkedHashMap<>();

    private Cancel() {}

    public static Cancel because(Reason reason) {
        Cancel cancel = new Cancel();
        cancel.fields.put("reason", reason.name().toLowerCase(Locale.ROOT));
        return cancel;
    }

    /** Required to cancel a confirmed order. */
    public Cancel refund(boolean refund) {
        fields.put("refund", refund);
        return this;
    }

    /**
     * With false, the units are taken off sale. Use it only if the whole sale has more units than
     * the warehouse, and never in a checkout.
     */
    public Cancel restock(boolean restock) {
        fields.put("restock", restock);
        return this;
    }

    /** The items of a cart whose units are taken off sale. All other items are restocked. */
    public Cancel missing(Collection<String> promotionIds) {
        fields.put("missing", List.copyOf(promotionIds));
        return this;
    }

    /** The promotions of the order. With them, the cancel takes effect even if the grab has not arrived yet. */
    public Cancel promotionIds(Collection<String> promotionIds) {
        fields.put("promotion_ids", List.copyOf(promotionIds));
        return this;
    }
}
