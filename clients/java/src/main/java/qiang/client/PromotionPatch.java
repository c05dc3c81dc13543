package qiang.client;

import java.time.Instant;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * A change of single fields, such as {@code new PromotionPatch().set("limits.per_ip", 500)}. All other fields stay
 * unchanged. A path has the field names of the HTTP API, separated by dots.
 */
public final class PromotionPatch {
    /** The longest path is that of a key's limit, such as {@code limits.per_key.card}. */
    private static final int DEPTH_MAX = 3;

    final Map<String, Object> fields = new LinkedHashMap<>();

    /** Creates a patch that changes nothing yet. */
    public PromotionPatch() {}

    public PromotionPatch set(String path, long value) {
        return put(path, value);
    }

    public PromotionPatch set(String path, boolean value) {
        return put(path, value);
    }

    public PromotionPatch set(String path, String value) {
        return put(path, value);
    }

    public PromotionPatch set(String path, Instant value) {
        return put(path, value);
    }

    public PromotionPatch set(String path, Collection<String> values) {
        return put(path, List.copyOf(values));
    }

    public PromotionPatch remove(String path) {
        return put(path, null);
    }

    @SuppressWarnings("unchecked") // This method creates all nested maps.
    private PromotionPatch put(String path, Object value) {
        String[] names = path.split("\\.", DEPTH_MAX);
        Map<String, Object> parent = fields;
        for (int i = 0; i < names.length - 1; i++) {
            if (!parent.containsKey(names[i])) {
                parent.put(names[i], new LinkedHashMap<>());
            }
            if (!(parent.get(names[i]) instanceof Map<?, ?> nested)) {
                throw new IllegalArgumentException("cannot set " + path + ": the patch already replaces " + names[i]);
            }
            parent = (Map<String, Object>) nested;
        }
        parent.put(names[names.length - 1], value);
        return this;
    }
}
