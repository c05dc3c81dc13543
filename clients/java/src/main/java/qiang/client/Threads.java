package qiang.client;

import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/**
 * All threads of one client, so that {@link #close} can end them.
 *
 * <p>The pools of the event loop and of name lookups are never shut down, so late tasks need no special case. Their
 * threads end when they are idle.
 */
final class Threads {
    private static final long IDLE_SECONDS = 5;

    final ThreadPoolExecutor loop = newPool(1, "qiang-client");
    final ThreadPoolExecutor resolver;
    final ForkJoinPool callbacks = new ForkJoinPool(
            Math.max(2, Runtime.getRuntime().availableProcessors()), this::addCallbackThread, null, true);

    private final Set<Thread> all = ConcurrentHashMap.newKeySet();

    /** A slow lookup of one node's name must not delay the others. */
    Threads(int nodeCount) {
        resolver = newPool(nodeCount, "qiang-client-resolver");
    }

    private ThreadPoolExecutor newPool(int size, String name) {
        ThreadPoolExecutor pool = new ThreadPoolExecutor(
                size, size, IDLE_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), task -> add(task, name));
        pool.allowCoreThreadTimeOut(true);
        return pool;
    }

    private Thread add(Runnable task, String name) {
        Thread thread = new Thread(task, name);
        thread.setDaemon(true);
        return track(thread);
    }

    private ForkJoinWorkerThread addCallbackThread(ForkJoinPool pool) {
        return track(ForkJoinPool.defaultForkJoinWorkerThreadFactory.newThread(pool));
    }

    private <T extends Thread> T track(T thread) {
        all.removeIf(other -> other.getState() == Thread.State.TERMINATED);
        all.add(thread);
        return thread;
    }

    /** Waits until the threads have ended, or until the deadline. The transport must be closed. */
    void close(long deadline) {
        loop.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
        resolver.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
        try {
            join(thread -> !(thread instanceof ForkJoinWorkerThread), deadline);
            // The event loop has now handed over the results of all calls.
            callbacks.shutdown();
            join(thread -> true, deadline);
        } catch (InterruptedException interrupted) {
            callbacks.shutdown();
            Thread.currentThread().interrupt();
        }
    }

    private void join(Predicate<Thread> wanted, long deadline) throws InterruptedException {
        // A callback may close the client, and cannot wait for its own thread.
        Predicate<Thread> awaited = wanted.and(thread -> thread.isAlive() && thread != Thread.currentThread());
        while (deadline - System.nanoTime() > 0) {
            Optional<Thread> next = all.stream().filter(awaited).findAny();
            if (next.isEmpty()) {
                return;
            }
            TimeUnit.NANOSECONDS.timedJoin(next.get(), deadline - System.nanoTime());
        }
    }
}
