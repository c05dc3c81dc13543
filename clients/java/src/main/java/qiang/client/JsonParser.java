package qiang.client;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Parses JSON into maps, lists, strings, longs, doubles, booleans and null. */
final class JsonParser {
    /** Bounds the recursion. Responses of a node are about five levels deep. */
    private static final int DEPTH_MAX = 64;

    private final String text;
    private int position;

    private JsonParser(String text) {
        this.text = text;
    }

    /** Returns null if the text is not JSON. */
    static Object parse(String text) {
        try {
            JsonParser parser = new JsonParser(text);
            Object value = parser.value(0);
            return text.substring(parser.position).isBlank() ? value : null;
        } catch (IllegalArgumentException | IndexOutOfBoundsException malformed) {
            return null;
        }
    }

    private Object value(int depth) {
        check(depth <= DEPTH_MAX);
        return switch (peek()) {
            case '{' -> object(depth);
            case '[' -> array(depth);
            case '"' -> string();
            case 't' -> literal("true", true);
            case 'f' -> literal("false", false);
            case 'n' -> literal("null", null);
            default -> number();
        };
    }

    private Map<String, Object> object(int depth) {
        Map<String, Object> fields = new LinkedHashMap<>();
        position++;
        if (!accept('}')) {
            do {
                String name = string();
                check(accept(':'));
                fields.put(name, value(depth + 1));
            } while (accept(','));
            check(accept('}'));
        }
        return fields;
    }

    private List<Object> array(int depth) {
        List<Object> elements = new ArrayList<>();
        position++;
        if (!accept(']')) {
            do {
                elements.add(value(depth + 1));
            } while (accept(','));
            check(accept(']'));
        }
        return elements;
    }

    private String string() {
        check(accept('"'));
        StringBuilder escaped = null;
        int start = position;
        while (true) {
            char next = text.charAt(position++);
            if (next == '"') {
                String rest = text.substring(start, position - 1);
                return escaped == null ? rest : escaped.append(rest).toString();
            } else if (next == '\\') {
                escaped = escaped == null ? new StringBuilder() : escaped;
                escaped.append(text, start, position - 1).append(escape());
                start = position;
            }
        }
    }

    private char escape() {
        char letter = text.charAt(position++);
        if (letter != 'u') {
            return "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(letter));
        }
        position += 4;
        return (char) HexFormat.fromHexDigits(text, position - 4, position);
    }

    private Object number() {
        int start = position;
        while (position < text.length() && "0123456789-+.eE".indexOf(text.charAt(position)) >= 0) {
            position++;
        }
        try {
            return Long.parseLong(text, start, position, 10);
        } catch (NumberFormatException notALong) {
            return Double.parseDouble(text.substring(start, position));
        }
    }

    private Object literal(String word, Object value) {
        check(text.startsWith(word, position));
        position += word.length();
        return value;
    }

    private char peek() {
        while (text.charAt(position) <= ' ') {
            position++;
        }
        return text.charAt(position);
    }

    private boolean accept(char expected) {
        boolean found = peek() == expected;
        position += found ? 1 : 0;
        return found;
    }

    private static void check(boolean valid) {
        if (!valid) {
            throw new IllegalArgumentException("malformed JSON");
        }
    }
}
