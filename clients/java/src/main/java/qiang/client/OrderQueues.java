package qiang.client;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;

/** Runs the calls on one order id one after another, in the order in which they were made. Used on the event loop. */
final class OrderQueues {
    private final Executor loop;
    private final Map<String, Ticket> last = new HashMap<>();

    OrderQueues(Executor loop) {
        this.loop = loop;
    }

    /** A call's place in the queue of its order. */
    final class Ticket {
        private final String orderId;
        private final CompletableFuture<Void> left = new CompletableFuture<>();
        private final CompletableFuture<Void> previous;

        private Ticket(String orderId) {
            this.orderId = orderId;
            Ticket before = last.put(orderId, this);
            previous = before == null ? null : before.left;
        }

        /** Starts the work when all earlier calls on the order have left, or when the call expires. */
        <T> CompletableFuture<T> inTurn(Call call, Supplier<CompletableFuture<T>> work) {
            if (previous == null) {
                return CompletableFuture.completedFuture(null).thenCompose(now -> work.get());
            }
            CompletableFuture<Void> turn = call.newWait();
            previous.thenRunAsync(() -> turn.complete(null), loop);
            return turn.thenCompose(now -> work.get());
        }

        void leave() {
            if (previous == null || previous.isDone()) {
                last.remove(orderId, this);
                left.complete(null);
            } else {
                // A call that timed out in the queue must not let its successor overtake its predecessor.
                previous.thenRunAsync(this::leave, loop);
            }
        }
    }

    Ticket enter(String orderId) {
        return new Ticket(orderId);
    }

    /** Completes when all calls that have entered so far have left. */
    CompletableFuture<Void> drained() {
        return CompletableFuture.allOf(
                last.values().stream().map(ticket -> ticket.left).toArray(CompletableFuture<?>[]::new));
    }
}
