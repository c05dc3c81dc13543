package qiang.client;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/** A term that was given as a record, which lacks some of the term's options. A change keeps those options. */
final class PartialTerm extends LinkedHashMap<String, Object> {
    private static final long serialVersionUID = 1;

    /** The fields that each record has, by the name of its term. */
    private static final Map<String, Set<String>> RECORD_FIELDS = Map.of(
            "waiting_list",
            Set.of("max"),
            "limits",
            Set.of(
                    "per_order", "per_pin", "per_ip", "unpaid_per_pin", "ipv6_prefix", "per_key", "period_ms",
                    "unpaid_counts_cancels"));

    PartialTerm(Map<String, ?> fields) {
        super(fields);
    }

    static boolean isIn(Map<String, Object> change) {
        return change.values().stream().anyMatch(PartialTerm.class::isInstance);
    }

    /** The change with the options of the stored promotion. It applies only to that version of the promotion. */
    static Map<String, Object> complete(Map<String, Object> change, JsonObject stored) {
        Map<String, Object> complete = new LinkedHashMap<>(change);
        complete.putIfAbsent("expected_version", stored.number("version"));
        RECORD_FIELDS.forEach((name, known) -> {
            Map<String, Object> options = stored.object(name, JsonObject::toMap);
            if (options != null && change.get(name) instanceof PartialTerm given) {
                Map<String, Object> term = new LinkedHashMap<>(options);
                term.keySet().removeAll(known);
                term.putAll(given);
                complete.put(name, term);
            }
        });
        return complete;
    }
}
