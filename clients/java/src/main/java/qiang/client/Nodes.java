package qiang.client;

import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Chooses the node for each attempt. Requests go only to the configured nodes. Used on the event loop. */
final class Nodes {
    /** A failed node is skipped at least this long, even if it is the leader. Then a probe must find it ready. */
    private static final long AVOID_NANOS = Duration.ofSeconds(10).toNanos();

    private static final long NOT_FAILED = Long.MIN_VALUE;

    /** A host and an optional port. {@link URI} finds no host in a name with an underscore. */
    private static final Pattern AUTHORITY = Pattern.compile("(\\[.+]|[\\w.-]+)(?::([0-9]{1,5})?)?");

    /** A node is near if its latency is at most this factor of the lowest one, plus the margin. */
    private static final double NEAR_FACTOR = 1.5;

    private static final long NEAR_MARGIN_NANOS = Duration.ofMillis(1).toNanos();

    /** One response raises a node's latency by at most this factor, so that a pause of the client does not count. */
    private static final double LATENCY_RISE_MAX = 1.1;

    /** To measure the nodes, the first few reads for each node go to all nodes in turn. */
    private static final long FIRST_SAMPLES = 3;

    /** After those, one read in this many does. */
    private static final int SAMPLE_EVERY = 16;

    static final class Node {
        /** The base URL, without a trailing slash. */
        final String url;

        /** host:port, as in the qiang-leader header. */
        private final String address;

        final boolean secure;
        final String host;
        final int port;

        /** The value of the Host header. */
        final String authority;

        /** The path under which a gateway serves the API, or an empty string. */
        final String prefix;

        private double latencyNanos = Double.POSITIVE_INFINITY;

        /** If the node has failed, the time of its next probe. */
        private long avoidUntil = NOT_FAILED;

        private Node(String text) {
            URI uri = URI.create(URI.create(text).toASCIIString());
            secure = "https".equals(uri.getScheme());
            Matcher parts = AUTHORITY.matcher(uri.getRawAuthority() == null ? "" : uri.getRawAuthority());
            if (!(secure || "http".equals(uri.getScheme())) || !parts.matches() || text.matches(".*[@?#].*")) {
                throw new IllegalArgumentException("a node URL must look like http://host:7400 or https://host:7400");
            }
            url = text.replaceAll("/+$", "");
            // An IPv6 address has brackets only in a URL.
            host = parts.group(1).replace("[", "").replace("]", "");
            port = parts.group(2) != null ? Integer.parseInt(parts.group(2)) : secure ? 443 : 80;
            address = parts.group(1) + ":" + port;
            authority = uri.getRawAuthority();
            prefix = uri.getRawPath().replaceAll("/+$", "");
        }
    }

    final List<Node> all;
    private Node preferred;
    private long reads;
    private int turn = ThreadLocalRandom.current().nextInt();

    Nodes(List<String> urls) {
        if (urls.isEmpty()) {
            throw new IllegalArgumentException("at least one node URL is required");
        }
        all = urls.stream().map(Node::new).toList();
        preferred = all.get(0);
    }

    /** The wanted or the preferred node, unless it has failed. Otherwise the one with the oldest failure. */
    Node pick(Node wanted) {
        Node node = wanted == null ? preferred : wanted;
        if (node.avoidUntil == NOT_FAILED) {
            return node;
        }
        return Collections.min(all, Comparator.comparingLong(other -> other.avoidUntil));
    }

    /** Mostly a random near node. If all nodes have failed, the one with the oldest failure. */
    Node pickNear() {
        List<Node> healthy = healthy();
        reads++;
        if (healthy.isEmpty()) {
            return pick(null);
        } else if (reads <= FIRST_SAMPLES * all.size() || reads % SAMPLE_EVERY == 0) {
            return healthy.get(Math.floorMod(turn++, healthy.size()));
        }
        Node nearest = Collections.min(healthy, Comparator.comparingDouble(node -> node.latencyNanos));
        double limit = nearest.latencyNanos * NEAR_FACTOR + NEAR_MARGIN_NANOS;
        List<Node> near = healthy.stream().filter(node -> node.latencyNanos <= limit).toList();
        return near.get(ThreadLocalRandom.current().nextInt(near.size()));
    }

    List<Node> healthy() {
        return all.stream().filter(node -> node.avoidUntil == NOT_FAILED).toList();
    }

    /** The failed nodes whose probe is due. Their next one is due after the interval. */
    List<Node> takeDue(long intervalNanos) {
        List<Node> due = new ArrayList<>();
        for (Node node : all) {
            if (node.avoidUntil != NOT_FAILED && System.nanoTime() - node.avoidUntil >= 0) {
                node.avoidUntil = System.nanoTime() + intervalNanos;
                due.add(node);
            }
        }
        return due;
    }

    void recovered(Node node) {
        node.avoidUntil = NOT_FAILED;
    }

    /** Records a response from the node's own replica. */
    void served(Node node, long nanos) {
        node.avoidUntil = NOT_FAILED;
        // A coarse clock may have measured 0, which could never rise.
        node.latencyNanos = Math.min(nanos, Math.max(node.latencyNanos, NEAR_MARGIN_NANOS) * LATENCY_RISE_MAX);
    }

    void responded(Node node, String leader) {
        node.avoidUntil = NOT_FAILED;
        preferred = all.stream().filter(other -> other.address.equalsIgnoreCase(leader)).findAny().orElse(node);
    }

    void failed(Node node) {
        node.avoidUntil = System.nanoTime() + AVOID_NANOS;
    }
}
