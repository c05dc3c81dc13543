package qiang.client;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/**
 * Connects callers to the event loop.
 *
 * <p>One thread owns the sockets, queues, timers and state of the nodes, so they need no locks. It never blocks.
 * Of the application's code, it runs only the token supplier and the hook for attempts.
 */
final class Session {
    static final System.Logger LOG = System.getLogger("qiang.client");

    /** Idle threads end at once. This bounds the wait for a callback of the application that still runs. */
    private static final long THREADS_END_NANOS = Duration.ofSeconds(5).toNanos();

    /** Any other value is not sent, so that a faulty tracer cannot fail a call. */
    private static final Pattern TRACEPARENT = Pattern.compile("[0-9a-f-]{55,}");

    final Operations operations;
    private final Threads threads;
    private final EventLoop loop;
    private final Transport transport;
    private final OrderQueues orders;
    private final Executor callbacks;
    private final Supplier<String> traceparents;
    private volatile boolean closing;

    Session(QiangClient.Builder options) {
        Nodes nodes = new Nodes(options.nodes);
        threads = new Threads(nodes.all.size());
        loop = new EventLoop(threads.loop);
        transport = new Transport(nodes, loop, new Http(loop, threads.resolver, options.sslContext), options);
        orders = new OrderQueues(loop);
        operations = new Operations(transport, orders, options.cancelAbandoned);
        callbacks = options.executor != null ? options.executor : threads.callbacks;
        traceparents = options.traceparents;
    }

    boolean isClosing() {
        return closing;
    }

    SalesView salesView(Duration timeout, String channel) {
        if (closing) {
            throw new UnavailableException("the client is closed", null);
        }
        SalesView view = new SalesView(this, transport, timeout, channel);
        loop.execute(view::poll);
        return view;
    }

    /** An interrupt has the same effect as reaching the timeout, and stays set. */
    <T> T block(Duration timeout, Operation<T> operation) {
        Call call = newCall(timeout);
        CompletableFuture<T> result = new CompletableFuture<>();
        start(call, operation, Runnable::run, result);
        try {
            result.get();
        } catch (InterruptedException interrupted) {
            loop.execute(call::abort);
            Thread.currentThread().interrupt();
        } catch (ExecutionException failed) {
            // The failure is thrown below.
        }
        try {
            return result.join();
        } catch (CompletionException failed) {
            if (failed.getCause() instanceof QiangException error) {
                // The stack of the event loop would not show who made the call.
                error.fillInStackTrace();
                throw error;
            }
            throw failed;
        }
    }

    /** Cancelling the returned future has the same effect as reaching the timeout. */
    <T> CompletableFuture<T> async(Duration timeout, Supplier<Operation<T>> operation) {
        Call call = newCall(timeout);
        CompletableFuture<T> result = new CompletableFuture<>();
        try {
            start(call, operation.get(), callbacks, result);
        } catch (QiangException invalid) {
            return CompletableFuture.failedFuture(invalid);
        }
        result.whenComplete((value, error) -> {
            if (error != null) {
                loop.execute(() -> abandon(call));
            }
        });
        return result;
    }

    /** Runs on the caller's thread, which has the trace context. */
    private Call newCall(Duration timeout) {
        String traceparent = traceparents.get();
        boolean isValid = traceparent != null && TRACEPARENT.matcher(traceparent).matches();
        return new Call(System.nanoTime() + timeout.toNanos(), isValid ? traceparent : null);
    }

    private <T> void start(Call call, Operation<T> operation, Executor completer, CompletableFuture<T> result) {
        if (closing) {
            throw new UnavailableException("the client is closed", null);
        }
        loop.execute(() -> call.run(loop, operation).whenComplete((value, error) -> {
            Throwable cause = error instanceof CompletionException ? error.getCause() : error;
            Runnable complete = error == null
                    ? () -> deliver(call, result, value)
                    : () -> result.completeExceptionally(cause);
            try {
                completer.execute(complete);
            } catch (RejectedExecutionException full) {
                ForkJoinPool.commonPool().execute(complete);
            }
        }));
    }

    private <T> void deliver(Call call, CompletableFuture<T> result, T value) {
        // The application may have completed the future itself, for example with completeOnTimeout.
        if (!result.complete(value)) {
            loop.execute(() -> abandon(call));
        }
    }

    /** A grant that still waits for the executor is cancelled now, so that no later call on its order comes first. */
    private void abandon(Call call) {
        call.abort();
        if (call.cancelOrder != null) {
            call.cancelOrder.run();
            call.cancelOrder = null;
        }
    }

    void close(Duration timeout) {
        closing = true;
        CompletableFuture<Void> drained = new CompletableFuture<>();
        loop.execute(() -> {
            drained.thenRun(loop.schedule(() -> drained.complete(null), timeout.toNanos())::cancel);
            orders.drained().thenRun(() -> drained.complete(null));
        });
        drained.thenRunAsync(transport::close, loop).join();
        threads.close(System.nanoTime() + THREADS_END_NANOS);
    }
}
