package qiang.client;

import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/** The deadline of one call, and what is known about its earlier attempts. Used on the event loop. */
final class Call {
    /** On the scale of {@link System#nanoTime}. */
    final long deadline;

    /** The W3C trace context of the caller, or null. */
    final String traceparent;

    /** The deadline has passed, or the caller has aborted the call. */
    boolean expired;

    boolean aborted;

    /** An attempt got no definite response, so it may have taken effect, or may still do so. */
    boolean uncertain;

    /** Until this time, a known outage refuses the call. Only grabs set it. */
    long refusableUntil = Long.MIN_VALUE;

    boolean refused;

    /** That of the last attempt that left the client's queues, or null. */
    Trace trace;

    /** Cancels the granted or waiting order of a grab, in case its caller will not see the result. */
    Runnable cancelOrder;

    private CompletableFuture<?> waiting;

    Call(long deadline, String traceparent) {
        this.deadline = deadline;
        this.traceparent = traceparent;
    }

    /** Runs the call's work under its deadline. */
    <T> CompletableFuture<T> run(EventLoop loop, Function<Call, CompletableFuture<T>> work) {
        loop.watch(this);
        return CompletableFuture.completedFuture(this).thenCompose(work).whenComplete((value, error) -> {
            loop.unwatch(this);
            waiting = null;
        });
    }

    /** A future that completes with null when the call expires. A call waits for one future at a time. */
    <T> CompletableFuture<T> newWait() {
        CompletableFuture<T> future = expired ? CompletableFuture.completedFuture(null) : new CompletableFuture<>();
        waiting = future;
        return future;
    }

    String requestId() {
        return trace == null ? null : trace.requestId;
    }

    void abort() {
        aborted = true;
        expire();
    }

    void expire() {
        expired = true;
        if (waiting != null) {
            waiting.complete(null);
        }
    }
}
