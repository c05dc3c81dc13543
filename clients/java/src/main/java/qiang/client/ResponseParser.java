package qiang.client;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/** Parses one HTTP/1.1 response, in whatever pieces it arrives. A gateway may use any framing of RFC 9112. */
final class ResponseParser {
    /** These bound the memory that a faulty peer can take. The responses of a node are far smaller. */
    private static final int HEAD_BYTES_MAX = 256 * 1024;

    private static final int BODY_BYTES_MAX = 256 * 1024 * 1024;

    private enum State { STATUS, HEADERS, BODY, CHUNK_SIZE, CHUNK, CHUNK_END, TRAILERS, UNTIL_CLOSE, DONE }

    private final Map<String, String> headers = new HashMap<>();
    private final ByteArrayOutputStream body = new ByteArrayOutputStream(0);
    private State state = State.STATUS;
    private String partialLine = "";
    private int headBytes;
    private int status;
    private int bytesLeft;
    private boolean keepsAlive;

    /** Consumes a heap buffer up to the end of the response. Returns the response if it is complete, or else null. */
    Http.Response feed(ByteBuffer input) throws IOException {
        while (input.hasRemaining() && state != State.DONE) {
            if (state == State.BODY || state == State.CHUNK || state == State.UNTIL_CLOSE) {
                readContent(input);
            } else {
                readLine(input);
            }
        }
        return state == State.DONE ? response() : null;
    }

    /** The peer has closed the connection, which completes only a response without a length. */
    Http.Response end() throws IOException {
        if (state != State.UNTIL_CLOSE) {
            throw new EOFException("the connection was closed before the end of the response");
        }
        keepsAlive = false;
        return response();
    }

    /** Whether the connection may carry another request. */
    boolean keepsAlive() {
        return keepsAlive;
    }

    private Http.Response response() {
        return new Http.Response(status, headers, JsonParser.parse(body.toString(StandardCharsets.UTF_8)));
    }

    private void readContent(ByteBuffer input) throws IOException {
        int count = state == State.UNTIL_CLOSE ? input.remaining() : Math.min(bytesLeft, input.remaining());
        check(body.size() + count <= BODY_BYTES_MAX, "is too large");
        body.write(input.array(), input.position(), count);
        input.position(input.position() + count);
        bytesLeft -= count;
        headBytes = 0;
        if (bytesLeft == 0 && state != State.UNTIL_CLOSE) {
            state = state == State.BODY ? State.DONE : State.CHUNK_END;
        }
    }

    private void readLine(ByteBuffer input) throws IOException {
        byte[] bytes = input.array();
        int start = input.position();
        int end = start;
        while (end < input.limit() && bytes[end] != '\n') {
            end++;
        }
        headBytes += end - start + 1;
        check(headBytes <= HEAD_BYTES_MAX, "has too many headers");
        String piece = new String(bytes, start, end - start, StandardCharsets.ISO_8859_1);
        String line = partialLine.isEmpty() ? piece : partialLine + piece;
        boolean isComplete = end < input.limit();
        input.position(isComplete ? end + 1 : end);
        partialLine = isComplete ? "" : line;
        if (isComplete) {
            state = afterLine(line.trim());
        }
    }

    private State afterLine(String line) throws IOException {
        return switch (state) {
            case STATUS -> {
                check(line.startsWith("HTTP/1.") && line.length() >= 12, "is not HTTP/1.1");
                status = number(line.substring(9, 12), 10);
                keepsAlive = line.startsWith("HTTP/1.1");
                headers.clear();
                yield State.HEADERS;
            }
            case HEADERS -> line.isEmpty() ? afterHeaders() : afterHeader(line);
            case CHUNK_SIZE -> {
                bytesLeft = number(line.split(";", 2)[0].trim(), 16);
                yield bytesLeft == 0 ? State.TRAILERS : State.CHUNK;
            }
            case CHUNK_END -> {
                check(line.isEmpty(), "has a chunk of the wrong length");
                yield State.CHUNK_SIZE;
            }
            default -> line.isEmpty() ? State.DONE : State.TRAILERS;
        };
    }

    private State afterHeader(String line) throws IOException {
        int colon = line.indexOf(':');
        check(colon > 0, "has an invalid header");
        String name = line.substring(0, colon).toLowerCase(Locale.ROOT);
        headers.merge(name, line.substring(colon + 1).trim(), (old, next) -> old.equals(next) ? old : old + "," + next);
        return State.HEADERS;
    }

    private State afterHeaders() throws IOException {
        keepsAlive &= !headers.getOrDefault("connection", "").toLowerCase(Locale.ROOT).contains("close");
        if (status < 200) {
            return State.STATUS;
        } else if (status == 204 || status == 304) {
            return State.DONE;
        } else if (headers.containsKey("transfer-encoding")) {
            check(headers.get("transfer-encoding").equalsIgnoreCase("chunked"), "has an unknown transfer encoding");
            return State.CHUNK_SIZE;
        } else if (headers.containsKey("content-length")) {
            bytesLeft = number(headers.get("content-length"), 10);
            return bytesLeft == 0 ? State.DONE : State.BODY;
        }
        return State.UNTIL_CLOSE;
    }

    private static int number(String text, int radix) throws IOException {
        try {
            return Math.toIntExact(Integer.toUnsignedLong(Integer.parseUnsignedInt(text, radix)));
        } catch (NumberFormatException | ArithmeticException invalid) {
            throw new ProtocolException("the response has an invalid status or length");
        }
    }

    private static void check(boolean valid, String fault) throws IOException {
        if (!valid) {
            throw new ProtocolException("the response " + fault);
        }
    }
}
