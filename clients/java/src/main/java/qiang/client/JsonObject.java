package qiang.client;

import java.time.DateTimeException;
import java.time.Instant;
import java.time.LocalDate;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.function.IntBinaryOperator;

/** Reads the fields of a parsed object. A field that is absent or has another type counts as not set. */
record JsonObject(Map<?, ?> fields) {
    /** A copy of the fields that a program supplies. */
    static JsonObject copyOf(Map<?, ?> fields) {
        // A Java name such as orderId would otherwise leave its field unset, without an error.
        for (Object name : fields.keySet()) {
            if (String.valueOf(name).chars().anyMatch(Character::isUpperCase)) {
                throw new IllegalArgumentException(
                        name + " is not a field name of the HTTP API, whose names look like order_id");
            }
        }

        return new JsonObject(fields).copy();
    }

    /** A deep copy, in which values have the types that the parser gives them. */
    JsonObject copy() {
        return new JsonObject((Map<?, ?>) JsonParser.parse(Encoding.json(fields)));
    }

    /** A copy with another value in one field. */
    JsonObject with(String name, Object value) {
        Map<Object, Object> changed = new LinkedHashMap<>(fields);
        changed.put(name, JsonParser.parse(Encoding.json(value)));
        return new JsonObject(changed);
    }

    boolean has(String name) {
        return fields.containsKey(name);
    }

    String string(String name) {
        return fields.get(name) instanceof String text ? text : null;
    }

    Long longOrNull(String name) {
        return fields.get(name) instanceof Long number ? number : null;
    }

    long number(String name) {
        return fields.get(name) instanceof Long number ? number : 0;
    }

    boolean flag(String name) {
        return Boolean.TRUE.equals(fields.get(name));
    }

    Boolean flagOrNull(String name) {
        return fields.get(name) instanceof Boolean flag ? flag : null;
    }

    Instant time(String name) {
        try {
            return fields.get(name) instanceof String text ? parseTime(text) : null;
        } catch (DateTimeException | NumberFormatException notATime) {
            return null;
        }
    }

    List<?> list(String name) {
        return fields.get(name) instanceof List<?> list ? list : List.of();
    }

    List<String> strings(String name) {
        return list(name).stream().map(String::valueOf).toList();
    }

    <T> T object(String name, Function<JsonObject, T> convert) {
        return fields.get(name) instanceof Map<?, ?> map ? convert.apply(new JsonObject(map)) : null;
    }

    <T> List<T> objects(String name, Function<JsonObject, T> convert) {
        List<T> converted = new ArrayList<>();
        for (Object element : list(name)) {
            if (element instanceof Map<?, ?> map) {
                converted.add(convert.apply(new JsonObject(map)));
            }
        }
        return Collections.unmodifiableList(converted);
    }

    Map<String, Long> numbers(String name) {
        return map(name, Long.class);
    }

    Map<String, String> texts(String name) {
        return map(name, String.class);
    }

    private <T> Map<String, T> map(String name, Class<T> type) {
        Map<String, T> values = new LinkedHashMap<>();
        if (fields.get(name) instanceof Map<?, ?> map) {
            map.forEach((key, value) -> {
                if (type.isInstance(value)) {
                    values.put((String) key, type.cast(value));
                }
            });
        }
        return Collections.unmodifiableMap(values);
    }

    Map<String, Object> toMap() {
        Map<String, Object> copy = new LinkedHashMap<>();
        fields.forEach((name, value) -> copy.put((String) name, value));
        return Collections.unmodifiableMap(copy);
    }

    /** Every grant has a time, and {@link Instant#parse} is slow. Nodes write 2026-06-18T00:20:00.000Z. */
    private static Instant parseTime(String text) {
        if (text.length() != 24 || text.charAt(19) != '.' || text.charAt(23) != 'Z') {
            return Instant.parse(text);
        }
        IntBinaryOperator digits = (start, end) -> Integer.parseInt(text, start, end, 10);
        return LocalDate.of(digits.applyAsInt(0, 4), digits.applyAsInt(5, 7), digits.applyAsInt(8, 10))
                .atTime(digits.applyAsInt(11, 13), digits.applyAsInt(14, 16), digits.applyAsInt(17, 19))
                .toInstant(ZoneOffset.UTC)
                .plusMillis(digits.applyAsInt(20, 23));
    }
}
