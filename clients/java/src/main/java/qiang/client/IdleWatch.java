package qiang.client;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * Schedules the health checks of an idle client, so that it knows of an outage before its next grab. Used on the event
 * loop.
 */
final class IdleWatch {
    /** A client is idle after this long without a request. This is also the interval between its checks. */
    private static final long IDLE_NANOS = Duration.ofSeconds(2).toNanos();

    /** The checks stop after this long without a request, because the client may never be closed. */
    private static final long WATCH_NANOS = Duration.ofMinutes(1).toNanos();

    private final Transport transport;
    private final Runnable check;
    private final long createdAt = System.nanoTime();
    private long usedAt = createdAt;
    private boolean isWatching;

    IdleWatch(Transport transport, Runnable check) {
        this.transport = transport;
        this.check = check;
    }

    void recordRequest() {
        usedAt = System.nanoTime();
        // A program may create a client for each call. Checks would keep the connections of all those clients open.
        if (!isWatching && usedAt - createdAt >= IDLE_NANOS) {
            isWatching = true;
            schedule();
        }
    }

    /** Whether the client is idle without checks, and so may have missed an outage. */
    boolean isStale() {
        return !isWatching && System.nanoTime() - usedAt >= IDLE_NANOS;
    }

    private void schedule() {
        transport.pause(new CompletableFuture<>(), IDLE_NANOS).thenRun(this::onTimer);
    }

    private void onTimer() {
        long idleNanos = System.nanoTime() - usedAt;
        if (idleNanos > WATCH_NANOS || transport.closed) {
            isWatching = false;
            return;
        }
        if (idleNanos >= IDLE_NANOS) {
            check.run();
        }
        schedule();
    }
}
