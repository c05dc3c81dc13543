package qiang.client;

import java.io.IOException;
import java.nio.channels.SelectableChannel;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;

/**
 * One thread that serves the sockets and timers, runs tasks in the order of their submission, and expires calls.
 *
 * <p>The loop runs only while it has a task, a timer or a socket. Only {@link #execute} may be used by other threads.
 */
final class EventLoop implements Executor {
    /** After this many tasks, the sockets and timers get their turn. */
    private static final int TASKS_PER_TURN = 1024;

    /** The shortest time between two scans for calls that are past their deadline. */
    private static final long EXPIRY_INTERVAL_NANOS = TimeUnit.MILLISECONDS.toNanos(5);

    final class Timer implements Comparable<Timer> {
        private final long sequence = timersCreated++;
        private final long at;
        private final Runnable task;

        private Timer(long at, Runnable task) {
            this.at = at;
            this.task = task;
        }

        void cancel() {
            timers.remove(this);
        }

        @Override
        public int compareTo(Timer other) {
            return Long.signum(at == other.at ? sequence - other.sequence : at - other.at);
        }
    }

    private final Executor starter;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean running = new AtomicBoolean();
    private final AtomicBoolean sleeping = new AtomicBoolean();
    private volatile Thread thread;

    /** The first socket opens it, so that a lack of file descriptors fails a request instead of the loop. */
    private volatile Selector selector;

    private final TreeSet<Timer> timers = new TreeSet<>();
    private long timersCreated;

    /** All calls share one timer. */
    private final Set<Call> calls = new HashSet<>();

    private Timer expiry;
    private long expiryAt;

    EventLoop(Executor starter) {
        this.starter = starter;
    }

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        if (sleeping.get() && sleeping.compareAndSet(true, false)) {
            Selector current = selector;
            if (current == null) {
                LockSupport.unpark(thread);
            } else {
                current.wakeup();
            }
        }
        start();
    }

    Timer schedule(Runnable task, long delayNanos) {
        Timer timer = new Timer(System.nanoTime() + delayNanos, task);
        timers.add(timer);
        return timer;
    }

    SelectionKey register(SelectableChannel channel, int operations, Runnable onReady) throws IOException {
        if (selector == null) {
            selector = Selector.open();
        }
        return channel.register(selector, operations, onReady);
    }

    /** Expires the call at its deadline, unless {@link #unwatch} comes first. */
    void watch(Call call) {
        calls.add(call);
        expireBy(call.deadline);
    }

    void unwatch(Call call) {
        calls.remove(call);
        if (calls.isEmpty() && expiry != null) {
            expiry.cancel();
            expiry = null;
        }
    }

    private void start() {
        if (!running.get() && running.compareAndSet(false, true)) {
            starter.execute(this::run);
        }
    }

    private void run() {
        thread = Thread.currentThread();
        for (boolean isBusy = true; isBusy; ) {
            try {
                isBusy = turn();
            } catch (IOException | RuntimeException | Error error) {
                // Without the loop, the other calls would not even time out.
                Session.LOG.log(System.Logger.Level.ERROR, "a task of the event loop failed", error);
            }
        }
        running.set(false);
        if (!tasks.isEmpty()) {
            start();
        }
    }

    /** Returns false if there is nothing left to wait for. */
    private boolean turn() throws IOException {
        // An interrupt, for example from a hook, would end every wait at once.
        Thread.interrupted();
        for (long now = System.nanoTime(); !timers.isEmpty() && timers.first().at - now <= 0; ) {
            timers.pollFirst().task.run();
        }
        for (int count = 0; count < TASKS_PER_TURN && !tasks.isEmpty(); count++) {
            tasks.remove().run();
        }
        Selector current = selector;
        if (timers.isEmpty() && (current == null || current.keys().stream().noneMatch(SelectionKey::isValid))) {
            selector = null;
            if (current != null) {
                current.close();
            }
            return false;
        }
        long nanos = timers.isEmpty() ? Long.MAX_VALUE : timers.first().at - System.nanoTime();
        sleeping.set(true);
        nanos = tasks.isEmpty() ? nanos : 0;
        if (current == null) {
            LockSupport.parkNanos(nanos);
        } else if (nanos <= 0) {
            current.selectNow(this::onReady);
        } else {
            current.select(this::onReady, TimeUnit.NANOSECONDS.toMillis(nanos) + 1);
        }
        sleeping.set(false);
        return true;
    }

    private void onReady(SelectionKey key) {
        sleeping.set(false);
        if (key.isValid()) {
            ((Runnable) key.attachment()).run();
        }
    }

    /** Deadlines mostly increase, so this rarely moves the timer. */
    private void expireBy(long deadline) {
        if (expiry == null || deadline - expiryAt < 0) {
            if (expiry != null) {
                expiry.cancel();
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
