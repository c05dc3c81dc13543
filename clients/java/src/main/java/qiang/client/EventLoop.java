package qiang.client;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * One thread that runs tasks in the order of their submission, and expires calls.
 *
 * <p>A scheduled executor takes a lock and updates a heap for each task and timer. Tasks therefore go through a
 * lock-free queue, and all calls share one timer.
 */
final class EventLoop implements Executor {
    /** After this many tasks, the timers that are due get their turn. */
    private static final int TASKS_PER_TURN = 1024;

    /** The shortest time between two scans for calls that are past their deadline. */
    private static final long EXPIRY_INTERVAL_NANOS = TimeUnit.MILLISECONDS.toNanos(5);

    private final ScheduledThreadPoolExecutor thread;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean awake = new AtomicBoolean();

    // Only the loop's thread uses these fields.
    private final Set<Call> calls = new HashSet<>();
    private Future<?> expiry;
    private long expiryAt;

    EventLoop(ScheduledThreadPoolExecutor thread) {
        this.thread = thread;
    }

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        wake();
    }

    Future<?> schedule(Runnable task, long delayNanos) {
        return thread.schedule(task, delayNanos, TimeUnit.NANOSECONDS);
    }

    /** Expires the call at its deadline, unless {@link #unwatch} comes first. Used on the loop. */
    void watch(Call call) {
        calls.add(call);
        expireBy(call.deadline);
    }

    void unwatch(Call call) {
        calls.remove(call);
        if (calls.isEmpty() && expiry != null) {
            expiry.cancel(false);
            expiry = null;
        }
    }

    private void wake() {
        if (!awake.get() && awake.compareAndSet(false, true)) {
            thread.execute(this::runTasks);
        }
    }

    private void runTasks() {
        try {
            for (int count = 0; count < TASKS_PER_TURN && !tasks.isEmpty(); count++) {
                tasks.remove().run();
            }
        } finally {
            awake.set(false);
            if (!tasks.isEmpty()) {
                wake();
            }
        }
    }

    /** Deadlines mostly increase, so this rarely moves the timer. */
    private void expireBy(long deadline) {
        if (expiry == null || deadline - expiryAt < 0) {
            if (expiry != null) {
                expiry.cancel(false);
            }
            expiryAt = deadline;
            expiry = schedule(this::expire, Math.max(deadline - System.nanoTime(), EXPIRY_INTERVAL_NANOS));
        }
    }

    private void expire() {
        expiry = null;
        long now = System.nanoTime();
        List<Call> due = new ArrayList<>();
        for (Call call : calls) {
            if (now - call.deadline < 0) {
                expireBy(call.deadline);
            } else {
                due.add(call);
            }
        }
        due.forEach(Call::expire);
    }
}
