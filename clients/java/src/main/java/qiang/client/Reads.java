package qiang.client;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Limits the reads in flight, and lets identical availability reads share one request. Used on the event loop. */
final class Reads {
    /** Each read in flight needs a connection, and page reads may leave that many open to each node. */
    static final int PAGE_READS_MAX = 16;

    static final int LEADER_READS_MAX = 32;

    private record Key(String token, String path) {}

    /** One request. It has no deadline of its own, and ends when its last caller has left. */
    private static final class Flight {
        final Key key;
        final Request request;
        final Call call;
        final Set<CompletableFuture<Reply>> waiters = new LinkedHashSet<>();

        /** A request that has been silent for the hedge delay may be stuck, so later calls do not join it. */
        long joinableUntil = Long.MAX_VALUE;

        Flight(Key key, Request request, String traceparent) {
            this.key = key;
            this.request = request;
            call = new Call(Long.MAX_VALUE, traceparent);
        }
    }

    private final Transport transport;
    private final Map<Key, Flight> shared = new HashMap<>();
    private final Set<Flight> queue = new LinkedHashSet<>();
    private final int limit;
    private int running;

    Reads(Transport transport, int limit) {
        this.limit = limit;
        this.transport = transport;
    }

    /** Makes one attempt. Completes when the call expires at the latest. */
    CompletableFuture<Reply> send(Request request, Call call) {
        return transport.withToken(failure -> failure, token -> {
            Flight flight = join(new Key(token, request.path()), request, call.traceparent);
            CompletableFuture<Reply> waiter = call.newWait();
            flight.waiters.add(waiter);
            CompletableFuture<Reply> result = waiter.thenApply(reply -> {
                call.trace = flight.call.trace == null ? call.trace : flight.call.trace;
                return reply == null ? leave(flight, waiter, call.aborted) : reply;
            });
            startNext();
            return result;
        });
    }

    private Flight join(Key key, Request request, String traceparent) {
        Flight flight = shared.get(key);
        if (flight == null || flight.joinableUntil < System.nanoTime()) {
            flight = new Flight(key, request, traceparent);
            queue.add(flight);
            if (request.anyNode()) {
                shared.put(key, flight);
            }
        }
        return flight;
    }

    private void startNext() {
        if (queue.isEmpty() || running >= limit) {
            return;
        }
        Flight flight = queue.iterator().next();
        queue.remove(flight);
        running++;
        flight.joinableUntil = System.nanoTime() + transport.hedgeDelayNanos;
        transport.exchange(flight.request, flight.call, new Trace(), flight.key.token()).thenAccept(reply -> {
            running--;
            shared.remove(flight.key, flight);
            // Results are immutable, so all callers can build theirs from the same reply.
            flight.waiters.forEach(waiter -> waiter.complete(reply));
            // A closed client fails each read at once, so a direct call would recurse through the whole queue.
            transport.loop.execute(this::startNext);
        });
    }

    private Reply leave(Flight flight, CompletableFuture<Reply> waiter, boolean aborted) {
        flight.waiters.remove(waiter);
        if (flight.waiters.isEmpty()) {
            shared.remove(flight.key, flight);
            queue.remove(flight);
            flight.call.aborted = aborted;
            flight.call.expire();
        }
        return Reply.failure("no node responded", flight.call.trace != null);
    }
}
