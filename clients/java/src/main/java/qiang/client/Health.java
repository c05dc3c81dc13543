package qiang.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * Checks silent nodes. On suspicion, probes all nodes until one is ready, and so detects an outage. Used on the
 * event loop.
 */
final class Health {
    /** An outage is known when no node has been ready for this long. A grab with a longer timeout keeps waiting. */
    private static final long OUTAGE_NANOS = Duration.ofSeconds(10).toNanos();

    /** A grab counts as new for this long, because its own failure may be what starts the probes. */
    private static final long NEW_GRAB_NANOS = Duration.ofSeconds(1).toNanos();

    private static final long PROBE_INTERVAL_NANOS = Duration.ofMillis(250).toNanos();

    /** Enough for a handshake with a distant node. */
    private static final long PROBE_TIMEOUT_NANOS = Duration.ofSeconds(1).toNanos();

    /** The probes stop after this long without a failure or a refused grab, because the client may never be closed. */
    private static final long PROBE_IDLE_NANOS = Duration.ofMinutes(1).toNanos();

    /** A node that is not ready reports an outage, or is recovering. Without its own response, it is unknown. */
    private enum Readiness { READY, OUTAGE, RECOVERING, UNKNOWN }

    /** The cause says why the node sent no response, or is null. */
    private record Report(Readiness readiness, String cause) {}

    private record Check(long startedAt, CompletableFuture<Report> result) {}

    private final IdleWatch idleWatch;
    private final Transport transport;
    private final Map<Nodes.Node, Check> checks = new HashMap<>();
    private final Set<Nodes.Node> probed = new HashSet<>();
    private final Map<Nodes.Node, Report> reports = new HashMap<>();
    private boolean isProbing;

    /**
     * The first failed call since a node was last known to be ready, or null. Failed probes alone prove no outage,
     * because a gateway may block them, or a platform may pause an idle process.
     */
    private Long failingSince;

    private long neededAt;
    private boolean isOutage;

    /** One for each waiting grab. Null once the first probes have shown whether there is an outage. */
    private List<CompletableFuture<Void>> waiters;

    Health(Transport transport) {
        this.transport = transport;
        idleWatch = new IdleWatch(transport, this::checkCurrentNode);
    }

    /** All slow requests to a node share one check for each hedge delay. */
    CompletableFuture<Boolean> isReady(Nodes.Node node) {
        Check check = checks.get(node);
        if (check == null || System.nanoTime() - check.startedAt() >= transport.hedgeDelayNanos) {
            check = new Check(System.nanoTime(), readiness(node, transport.hedgeDelayNanos));
            checks.put(node, check);
        }
        return check.result().thenApply(report -> report.readiness() == Readiness.READY);
    }

    void failed(Nodes.Node node) {
        transport.nodes.failed(node);
        neededAt = System.nanoTime();
        if (failingSince == null) {
            failingSince = neededAt;
        }
        startProbes();
    }

    /** Ends the outage, or the suspicion of one. */
    void reset() {
        isProbing = false;
        failingSince = null;
        isOutage = false;
        endFirstProbes();
    }

    void beginRequest() {
        transport.nodes.takeDue(probeTimeoutNanos()).forEach(this::readmit);
        if (idleWatch.isStale()) {
            startProbes();
        }
        idleWatch.recordRequest();
    }

    void beginGrab(Call call) {
        long now = System.nanoTime();
        if (call.deadline - now <= OUTAGE_NANOS) {
            call.refusableUntil = now + NEW_GRAB_NANOS;
            if (idleWatch.isStale()) {
                startProbes();
            }
        }
    }

    /** Whether the call is a new grab in a known outage. A refused call stays refused. */
    boolean refuses(Call call) {
        if (isOutage && isNewGrab(call)) {
            call.refused = true;
            neededAt = System.nanoTime();
        }
        return call.refused;
    }

    /** Why new grabs are refused. If no node responds, the fault may be in the client's settings. */
    String refusal() {
        List<String> causes = reports.values().stream().map(Report::cause).toList();
        return !causes.isEmpty() && causes.stream().allMatch(Objects::nonNull)
                ? "no node is reachable: " + String.join("; ", causes)
                : "the cluster has an outage: no node is ready";
    }

    /** A new grab waits for the first probes. Sent to a silent node, it could no longer be refused. */
    boolean delays(Call call) {
        if (waiters == null || !isNewGrab(call)) {
            return false;
        }
        // Unless a call has failed, the probes may take at most half of the grab's time.
        return failingSince != null || (call.deadline - System.nanoTime()) / 2 >= probeTimeoutNanos();
    }

    /** Refuses a delayed call if they find an outage. Completes when the call expires at the latest. */
    CompletableFuture<Void> waitForProbes(Call call) {
        CompletableFuture<Void> waiter = call.newWait();
        waiters.add(waiter);
        return waiter.thenRun(() -> call.refused |= isOutage);
    }

    private static boolean isNewGrab(Call call) {
        return !call.uncertain && System.nanoTime() < call.refusableUntil;
    }

    private void endFirstProbes() {
        List<CompletableFuture<Void>> resumed = waiters;
        if (resumed != null) {
            waiters = null;
            resumed.forEach(waiter -> waiter.complete(null));
        }
    }

    private void readmit(Nodes.Node node) {
        readiness(node, probeTimeoutNanos()).thenAccept(report -> {
            if (report.readiness() == Readiness.READY) {
                transport.nodes.recovered(node);
            }
        });
    }

    private void checkCurrentNode() {
        isReady(transport.nodes.pick(null)).thenAccept(isReady -> {
            if (!isReady) {
                startProbes();
            }
        });
    }

    private void startProbes() {
        if (isProbing || transport.closed) {
            return;
        }
        isProbing = true;
        neededAt = System.nanoTime();
        reports.clear();
        // If probes still run, a node was ready a moment ago.
        if (probed.isEmpty()) {
            waiters = new ArrayList<>();
        }
        for (Nodes.Node node : transport.nodes.all) {
            if (probed.add(node)) {
                probe(node);
            }
        }
    }

    private long probeTimeoutNanos() {
        return Math.max(transport.hedgeDelayNanos, PROBE_TIMEOUT_NANOS);
    }

    private void probe(Nodes.Node node) {
        if (!isProbing || transport.closed) {
            probed.remove(node);
            return;
        }
        CompletableFuture<Void> interval = transport.pause(new CompletableFuture<>(), PROBE_INTERVAL_NANOS);
        readiness(node, probeTimeoutNanos())
                .thenAccept(report -> onProbed(node, report))
                .runAfterBoth(interval, () -> probe(node));
    }

    private void onProbed(Nodes.Node node, Report report) {
        Readiness readiness = report.readiness();
        if (readiness == Readiness.READY && isOutage) {
            transport.nodes.responded(node, "");
        }
        if (readiness == Readiness.READY || System.nanoTime() - neededAt > PROBE_IDLE_NANOS) {
            reset();
        } else if (isProbing) {
            reports.put(node, report);
            List<Readiness> all = reports.values().stream().map(Report::readiness).toList();
            long failingNanos = failingSince == null ? 0 : System.nanoTime() - failingSince;
            isOutage = (all.contains(Readiness.OUTAGE) || failingNanos >= OUTAGE_NANOS)
                    && reports.size() == transport.nodes.all.size()
                    && !all.contains(Readiness.RECOVERING);
            if (readiness == Readiness.RECOVERING || reports.size() == transport.nodes.all.size()) {
                endFirstProbes();
            }
        }
    }

    private CompletableFuture<Report> readiness(Nodes.Node node, long timeoutNanos) {
        return transport.withToken(failure -> new Report(Readiness.UNKNOWN, failure.problem().detail()), token -> {
            CompletableFuture<Http.Outcome> outcome = new CompletableFuture<>();
            Http.Headers headers = Http.Headers.withNewId(token, null);
            Runnable abort = transport.http.send(node, Request.read("/readyz"), headers, outcome::complete);
            Runnable giveUp = () -> {
                outcome.complete(new Http.NoResponse("no response in time", true));
                abort.run();
            };
            outcome.thenRun(transport.loop.schedule(giveUp, timeoutNanos)::cancel);
            return outcome.thenApply(result -> new Report(
                    readinessOf(result),
                    result instanceof Http.NoResponse failure ? node.url + ": " + failure.error() : null));
        });
    }

    private static Readiness readinessOf(Http.Outcome outcome) {
        if (outcome instanceof Http.Response response) {
            if (response.status() < 500) {
                return Readiness.READY;
            } else if (response.json() instanceof Map<?, ?> fields && fields.get("outage") instanceof Boolean outage) {
                return outage ? Readiness.OUTAGE : Readiness.RECOVERING;
            }
        }
        return Readiness.UNKNOWN;
    }
}
