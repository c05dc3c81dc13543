package qiang.client;

import java.net.http.HttpClient;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/**
 * Connects callers to the event loop.
 *
 * <p>One thread owns the queues, the timers and the state of the nodes, so they need no locks. It never blocks, and
 * never runs the application's callbacks.
 */
final class Session {
    static final System.Logger LOG = System.getLogger("qiang.client");

    final Operations operations;
    private final EventLoop loop = new EventLoop();
    private final Transport transport;
    private final OrderQueues orders;
    private final Executor callbacks;
    private volatile boolean closing;

    Session(QiangClient.Builder options) {
        Nodes nodes = new Nodes(options.nodes);
        HttpClient.Builder http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1);
        // Otherwise the JVM's proxy would get the requests and the token.
        http.proxy(HttpClient.Builder.NO_PROXY);
        if (options.sslContext != null) {
            http.sslContext(options.sslContext);
        }
        transport = new Transport(nodes, loop, http.build(), options.token, options.hedgeDelay);
        orders = new OrderQueues(loop);
        operations = new Operations(transport, orders, options.cancelAbandoned);
        int threads = Math.max(2, Runtime.getRuntime().availableProcessors());
        callbacks = options.executor != null
                ? options.executor
                : new ForkJoinPool(threads, ForkJoinPool.defaultForkJoinWorkerThreadFactory, null, true);
    }

    boolean isClosing() {
        return closing;
    }

    /** An interrupt has the same effect as reaching the timeout, and stays set. */
    <T> T block(Duration timeout, Operation<T> operation) {
        Call call = new Call(System.nanoTime() + timeout.toNanos());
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
        Call call = new Call(System.nanoTime() + timeout.toNanos());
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
        CompletableFuture.supplyAsync(orders::drained, loop)
                .thenCompose(drained -> drained)
                .completeOnTimeout(null, timeout.toNanos(), TimeUnit.NANOSECONDS)
                .thenRunAsync(transport::close, loop)
                .join();
    }
}
