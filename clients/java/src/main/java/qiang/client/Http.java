package qiang.client;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/**
 * HTTP/1.1 on the event loop, with one request at a time on each connection. It never repeats a request.
 *
 * <p>The JDK's HttpClient passes each response through several threads, and starts a new one on a machine with two
 * CPUs. HttpURLConnection needs a thread for each request in flight, and cannot send PATCH. Netty or OkHttp could
 * conflict with the application's own version.
 *
 * <p>A read of availability costs this library 66 microseconds of CPU time. With the JDK's HttpClient and the same JSON
 * parser, it costs 217, or 110 if the executor runs its tasks inline. With HttpURLConnection it costs 80, which is
 * within the spread of the rounds. Each client had its own JVM 17, whose 64 threads made blocking reads over 1,000
 * promotions, without TLS. The server was a local stub that returns a node's body. The figures are medians of nine
 * alternating rounds of 20,000 reads, after 500,000 to warm up, on two busy AMD EPYC cores.
 */
final class Http {
    private static final String USER_AGENT = "qiang-java/0.12.0";

    /** Below the node's idle timeout of 10 s. */
    private static final long IDLE_NANOS = Duration.ofSeconds(5).toNanos();

    sealed interface Outcome permits Response, NoResponse {}

    /** The names of the headers are in lower case. {@code json} is null if the body is not JSON. */
    record Response(int status, Map<String, String> headers, Object json) implements Outcome {}

    /** Unless {@code sent} is true, no part of the request has left this process. */
    record NoResponse(String error, boolean sent) implements Outcome {}

    /** The headers that all copies of a request share. The token and the trace context may be null. */
    record Headers(String requestId, String token, String traceparent) {
        /** A random UUID could block the event loop while it waits for entropy. */
        static Headers withNewId(String token, String traceparent) {
            ThreadLocalRandom random = ThreadLocalRandom.current();
            String id = HexFormat.of().toHexDigits(random.nextLong()) + HexFormat.of().toHexDigits(random.nextLong());
            return new Headers(id, token, traceparent);
        }
    }

    private final EventLoop loop;
    private final Executor resolver;
    private final SSLContext tls;
    private final Set<Connection> open = new HashSet<>();
    private final Map<Nodes.Node, Deque<Connection>> idle = new HashMap<>();
    private final Map<Nodes.Node, CompletableFuture<List<InetSocketAddress>>> lookups = new HashMap<>();

    /** Without TLS settings, those of the JVM apply. */
    Http(EventLoop loop, Executor resolver, SSLContext tls) {
        this.loop = loop;
        this.resolver = resolver;
        this.tls = tls;
    }

    /** Returns an action that aborts the request. The outcome, also that of an abort, arrives once and later. */
    Runnable send(Nodes.Node node, Request request, Headers headers, Consumer<Outcome> deliver) {
        ByteBuffer output = encode(node, request, headers);
        Connection reused = idle.computeIfAbsent(node, key -> new ArrayDeque<>()).pollLast();
        Connection connection = reused == null ? new Connection(node) : reused;
        connection.start(output, deliver);
        return () -> {
            if (connection.output == output) {
                connection.close("the request was aborted");
            }
        };
    }

    void close() {
        List.copyOf(open).forEach(connection -> connection.close("the client is closed"));
    }

    /** All parts are printable ASCII: paths and bodies are escaped, and the other values are checked. */
    private static ByteBuffer encode(Nodes.Node node, Request request, Headers headers) {
        String body = request.body() == null ? "" : request.body();
        StringBuilder text = new StringBuilder(384 + body.length());
        text.append(request.method()).append(' ').append(node.prefix).append(request.path());
        text.append(" HTTP/1.1\r\nHost: ").append(node.authority).append("\r\nUser-Agent: " + USER_AGENT);
        text.append("\r\nX-Request-Id: ").append(headers.requestId());
        if (headers.token() != null) {
            text.append("\r\nAuthorization: Bearer ").append(headers.token());
        }
        if (headers.traceparent() != null) {
            text.append("\r\ntraceparent: ").append(headers.traceparent());
        }
        if (request.etag() != null) {
            text.append("\r\nIf-None-Match: ").append(request.etag());
        }
        if (!request.method().equals("GET")) {
            text.append("\r\nContent-Type: ").append(request.contentType());
            text.append("\r\nContent-Length: ").append(body.length());
        }
        return ByteBuffer.wrap(text.append("\r\n\r\n").append(body).toString().getBytes(StandardCharsets.ISO_8859_1));
    }

    /** A lookup blocks its thread, so each node has at most one at a time. The JVM caches the results. */
    private CompletableFuture<List<InetSocketAddress>> lookUp(Nodes.Node node) {
        return lookups.compute(node, (key, last) -> last != null && !last.isDone()
                ? last
                : CompletableFuture.supplyAsync(() -> addressesOf(node), resolver));
    }

    private static List<InetSocketAddress> addressesOf(Nodes.Node node) {
        try {
            return Stream.of(InetAddress.getAllByName(node.host))
                    .map(address -> new InetSocketAddress(address, node.port))
                    .toList();
        } catch (UnknownHostException error) {
            throw new UncheckedIOException(error);
        }
    }

    private final class Connection {
        private final Nodes.Node node;
        private Dialer dialer;
        private SocketChannel channel;
        private SelectionKey key;
        private EventLoop.Timer idleTimer;

        /** Null until the socket is connected. */
        private Wire wire;

        // The current request. These are null while there is none.
        private ByteBuffer output;
        private ResponseParser parser;
        private Consumer<Outcome> deliver;

        Connection(Nodes.Node node) {
            this.node = node;
            open.add(this);
            lookUp(node).whenCompleteAsync(this::dial, loop);
        }

        void start(ByteBuffer request, Consumer<Outcome> receiver) {
            output = request;
            deliver = receiver;
            parser = new ResponseParser();
            if (wire != null) {
                idleTimer.cancel();
                advance(false);
            }
        }

        private void dial(List<InetSocketAddress> addresses, Throwable failure) {
            if (!open.contains(this)) {
                return;
            }
            if (failure != null) {
                close(failure.getCause().getMessage());
                return;
            }
            dialer = new Dialer(loop, addresses, this::onConnected, error -> close(error.toString()));
            dialer.dialNext();
        }

        private void onConnected(SocketChannel connected) {
            channel = connected;
            try {
                key = loop.register(channel, SelectionKey.OP_READ, () -> advance(key.isReadable()));
                wire = node.secure
                        ? new TlsWire(channel, tls == null ? SSLContext.getDefault() : tls, node)
                        : new Wire(channel);
                advance(false);
            } catch (IOException | GeneralSecurityException | RuntimeException error) {
                close(error.toString());
            }
        }

        private void advance(boolean isReadable) {
            try {
                if (isReadable) {
                    read();
                }
                if (output != null) {
                    key.interestOps(SelectionKey.OP_READ | (wire.write(output) ? SelectionKey.OP_WRITE : 0));
                }
            } catch (IOException | RuntimeException error) {
                close(error.toString());
            }
        }

        private void read() throws IOException {
            for (ByteBuffer input = wire.read(); input == null || input.hasRemaining(); input = wire.read()) {
                if (parser == null) {
                    throw new IOException("the peer has ended an idle connection");
                }
                Response response = input == null ? parser.end() : parser.feed(input);
                if (response != null) {
                    // Leftover bytes in either direction would be taken for a part of the next exchange.
                    boolean isSent = !output.hasRemaining() && key.interestOps() == SelectionKey.OP_READ;
                    complete(response, parser.keepsAlive() && isSent && !input.hasRemaining() && !wire.hasBuffered());
                    return;
                }
            }
        }

        private void complete(Response response, boolean isReusable) {
            finish(response);
            if (isReusable) {
                idle.get(node).addLast(this);
                idleTimer = loop.schedule(this::close, IDLE_NANOS);
            } else {
                close();
            }
        }

        private void finish(Outcome outcome) {
            Consumer<Outcome> receiver = deliver;
            loop.execute(() -> receiver.accept(outcome));
            output = null;
            parser = null;
            deliver = null;
        }

        void close(String reason) {
            if (output != null) {
                finish(new NoResponse(reason, output.position() > 0));
            }
            close();
        }

        private void close() {
            open.remove(this);
            if (idleTimer != null) {
                idleTimer.cancel();
                idle.get(node).remove(this);
            }
            if (dialer != null) {
                dialer.cancel();
            }
            Dialer.close(channel);
        }
    }
}
