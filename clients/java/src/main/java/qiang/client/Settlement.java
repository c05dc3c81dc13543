// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.List;
import java.util.Map;

public final class Settlement extends JsonView {
    Settlement(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Settlement of(Map<String, ?> fields) {
        return new Settlement(JsonObject.copyOf(fields));
    }

    /** The paid units that are confirmed. */
    public List<Line> sold() {
        return json.objects("sold", Line::of);
    }

    public List<Line> getSold() {
        return sold();
    }

    /** The rest of the payment, which the shop must refund. */
    public List<Line> unsold() {
        return json.objects("unsold", Line::of);
    }

    public List<Line> getUnsold() {
        return unsold();
    }

    /**
     * Why each line of <code>unsold</code> is unsold, by its <code>promotion_id</code>. The reasons are not stored.
     * They are absent if the order was already paid, or if an earlier settle may have closed it.
     */
    public Map<String, String> unsoldReasons() {
        return json.texts("unsold_reasons");
    }

    public Map<String, String> getUnsoldReasons() {
        return unsoldReasons();
    }

    public Order order() {
        return json.object("order", Order::new);
    }

    public Order getOrder() {
        return order();
    }
}
