package qiang.client;

import java.net.http.HttpClient;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/**
 * All threads of one client, so that {@link #close} can end them.
 *
 * <p>The pools of the event loop and of HTTP are never shut down, so late responses need no special case. Their threads
 * end when they are idle.
 */
final class Threads {
    private static final long IDLE_SECONDS = 5;

    /** A new thread would otherwise join the group of the thread that starts it, which may be the selector's. */
    private final ThreadGroup parent = Thread.currentThread().getThreadGroup();

    final ScheduledThreadPoolExecutor loop = new ScheduledThreadPoolExecutor(1, task -> add(parent, task, ""));
    final ForkJoinPool callbacks = new ForkJoinPool(
            Math.max(2, Runtime.getRuntime().availableProcessors()), this::addCallbackThread, null, true);
    final HttpClient http;

    private final Set<Thread> all = ConcurrentHashMap.newKeySet();
    private final ThreadPoolExecutor httpWorkers = new ThreadPoolExecutor(
            0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(),
            task -> add(parent, task, "-http"));
    private final List<Thread> selectors = new ArrayList<>();

    Threads(HttpClient.Builder builder) {
        loop.setRemoveOnCancelPolicy(true);
        loop.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        loop.allowCoreThreadTimeOut(true);
        // Java 17 cannot close an HttpClient, but an interrupt ends its selector thread and its connections. That
        // thread joins the group of the thread that builds the client, so a group of its own reveals it.
        ThreadGroup group = newGroup();
        http = CompletableFuture.supplyAsync(() -> build(builder), task -> add(group, task, "-start").start()).join();
    }

    /** Until Java 19, a group stays in its parent forever unless it is a daemon. */
    @SuppressWarnings("removal")
    private static ThreadGroup newGroup() {
        ThreadGroup group = new ThreadGroup("qiang-client");
        group.setDaemon(true);
        return group;
    }

    private HttpClient build(HttpClient.Builder builder) {
        HttpClient client = builder.executor(httpWorkers).build();
        ThreadGroup group = Thread.currentThread().getThreadGroup();
        Thread[] members = new Thread[group.activeCount()];
        for (int i = group.enumerate(members) - 1; i >= 0; i--) {
            // A library that the JDK has loaded meanwhile may have started a thread too.
            if (members[i].getName().startsWith("HttpClient")) {
                selectors.add(track(members[i]));
            }
        }
        return client;
    }

    private Thread add(ThreadGroup group, Runnable task, String suffix) {
        Thread thread = new Thread(group, task, "qiang-client" + suffix);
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
        httpWorkers.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
        selectors.forEach(Thread::interrupt);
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
