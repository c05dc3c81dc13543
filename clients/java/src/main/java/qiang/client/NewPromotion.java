package qiang.client;

import java.util.Collection;
import java.util.List;

/** A promotion to create. */
public final class NewPromotion extends PromotionTerms<NewPromotion> {
    /** Takes the two required fields. */
    public NewPromotion(String promotionId, long quantity) {
        set("promotion_id", promotionId).set("quantity", quantity);
    }

    /** A number for your own use. */
    public NewPromotion kind(long kind) {
        return set("kind", kind);
    }

    public NewPromotion skuIds(Collection<String> skuIds) {
        return set("sku_ids", List.copyOf(skuIds));
    }

    @Override
    NewPromotion set(String name, Object value) {
        fields.put(name, value);
        return this;
    }
}
