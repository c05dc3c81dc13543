package qiang.client;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** Repeats an attempt until its reply is a success or a final rejection. Used on the event loop. */
final class Retry {
    private static final long BACKOFF_FIRST_MS = 20;
    private static final long BACKOFF_MAX_MS = 500;

    /** The wait after a 429 without Retry-After. The results of a batch have no headers. */
    private static final long OVERLOADED_MS = 1000;

    private final Transport transport;
    private final String operation;
    private final Call call;
    private final Request.Effect effect;
    private final Supplier<CompletableFuture<Reply>> attempt;
    private int attempts;
    private Reply earlier;

    Retry(
            Transport transport, String operation, Call call, Request.Effect effect,
            Supplier<CompletableFuture<Reply>> attempt) {
        this.transport = transport;
        this.operation = operation;
        this.call = call;
        this.effect = effect;
        this.attempt = attempt;
    }

    CompletableFuture<Reply> run() {
        attempts++;
        if (transport.onAttempt == null) {
            return attempt.get().thenCompose(this::onReply);
        }
        long start = System.nanoTime();
        Trace before = call.trace;
        return attempt.get().thenCompose(reply -> {
            report(reply, call.trace == before ? new Trace() : call.trace, System.nanoTime() - start);
            return onReply(reply);
        });
    }

    private void report(Reply reply, Trace trace, long nanos) {
        try {
            transport.onAttempt.accept(new Attempt(operation, trace, Duration.ofNanos(nanos), reply));
        } catch (RuntimeException error) {
            Session.LOG.log(System.Logger.Level.WARNING, "onAttempt failed", error);
        }
    }

    private CompletableFuture<Reply> onReply(Reply received) {
        Reply reply = received.withRequestId(call.requestId());
        call.uncertain |= reply.uncertain() && effect != Request.Effect.READ;
        // A rejected token, or a gateway's rejection, says nothing about an earlier attempt.
        boolean inconclusive = call.uncertain && reply.isInconclusive();
        if (reply.problem() == null && effect != Request.Effect.READ) {
            transport.health.reset();
        }
        if (!inconclusive && !reply.isRetryable()) {
            return CompletableFuture.completedFuture(reply);
        }
        long delay = TimeUnit.MILLISECONDS.toNanos(backoffMs(reply));
        boolean forbidden = inconclusive || transport.closed || (call.uncertain && effect == Request.Effect.ONCE);
        if (forbidden || call.refused || delay >= call.deadline - System.nanoTime()) {
            throw giveUp(reply);
        }
        earlier = reply;
        CompletableFuture<Void> pause = transport.pause(call.newWait(), delay);
        return pause.thenCompose(now -> call.expired ? CompletableFuture.failedFuture(giveUp(reply)) : run());
    }

    private QiangException giveUp(Reply last) {
        String detail = Problems.summary(last.problem());
        // An attempt that the deadline has cut off does not show why the call failed.
        boolean isCutOff = call.expired || System.nanoTime() - call.deadline >= 0;
        if (isCutOff && last.status() == 0 && earlier != null && earlier != last) {
            detail += ", after " + Problems.summary(earlier.problem());
        }
        Throwable cause = last.status() == 0 ? null : last.exception();
        return call.uncertain
                ? new OutcomeUnknownException(detail, cause, call.requestId())
                : new UnavailableException(detail, cause, call.requestId());
    }

    private long backoffMs(Reply reply) {
        long limit = Math.min(BACKOFF_FIRST_MS << Math.min(attempts - 1, 16), BACKOFF_MAX_MS);
        long backoff = ThreadLocalRandom.current().nextLong(limit / 2, limit);
        if (reply.retryAfter() == null) {
            return backoff + (reply.status() == 429 ? OVERLOADED_MS : 0);
        }
        // The Retry-After of a 503 concerns one node, so the other nodes are tried first.
        boolean applies = reply.status() == 429 || attempts >= transport.nodes.all.size();
        return backoff + (applies ? reply.retryAfter().toMillis() : 0);
    }
}
