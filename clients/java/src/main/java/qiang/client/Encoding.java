package qiang.client;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.Collections;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** Encodes bodies, paths and queries. A request that cannot be encoded fails before it joins a batch. */
final class Encoding {
    /** The limit of one request and of a whole batch. It is well below the node's limit of 1 MiB. */
    static final int REQUEST_BYTES_MAX = 256 * 1024;

    private Encoding() {}

    static String body(Map<String, ?> fields) {
        String json = json(fields);
        if (json.length() > REQUEST_BYTES_MAX) {
            throw ApiException.invalidRequest("the request is larger than 256 KiB");
        }
        return json;
    }

    /** The result is ASCII, so its length is its size in bytes. */
    static String json(Object value) {
        StringBuilder out = new StringBuilder(192);
        write(value, out);
        return out.toString();
    }

    private static void write(Object value, StringBuilder out) {
        String separator = "";
        if (value instanceof String || value instanceof Instant) {
            writeString(value.toString(), out);
        } else if (value instanceof Map<?, ?> fields) {
            out.append('{');
            for (Map.Entry<?, ?> field : fields.entrySet()) {
                write(field.getKey(), out.append(separator));
                write(field.getValue(), out.append(':'));
                separator = ",";
            }
            out.append('}');
        } else if (value instanceof List<?> elements) {
            out.append('[');
            for (Object element : elements) {
                write(element, out.append(separator));
                separator = ",";
            }
            out.append(']');
        } else {
            out.append(value);
        }
    }

    private static void writeString(String text, StringBuilder out) {
        out.append('"');
        int start = 0;
        for (int i = 0; i < text.length(); i++) {
            char next = text.charAt(i);
            if (next < ' ' || next > '~' || next == '"' || next == '\\') {
                out.append(text, start, i).append("\\u").append(HexFormat.of().toHexDigits(next));
                start = i + 1;
            }
        }
        out.append(text.substring(start)).append('"');
    }

    /** Rejects "", "." and "..", with which the request could reach another route. */
    static String segment(String id) {
        if (id.matches("\\.{0,2}")) {
            throw ApiException.invalidRequest("\"" + id + "\" is not a valid id");
        }
        return percentEncoded(id);
    }

    /** A list repeats its parameter, and null leaves it out. */
    static String query(Map<String, ?> parameters) {
        StringJoiner query = new StringJoiner("&", "?", "").setEmptyValue("");
        parameters.forEach((name, values) -> {
            for (Object value : values instanceof List<?> list ? list : Collections.singletonList(values)) {
                if (value != null) {
                    query.add(name + "=" + percentEncoded(value.toString()));
                }
            }
        });
        return query.toString();
    }

    private static String percentEncoded(String text) {
        // URLEncoder would replace a lone surrogate with "?", which makes different ids equal.
        if (!StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
            throw ApiException.invalidRequest("a string is not valid Unicode");
        }
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }
}
