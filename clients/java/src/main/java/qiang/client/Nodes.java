package qiang.client;

import java.net.URI;
import java.time.Duration;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/** Chooses the node for each attempt. Requests go only to the configured nodes. Used on the event loop. */
final class Nodes {
    /** How long a node is skipped after a failure, even if it is named as the leader. */
    private static final long AVOID_NANOS = Duration.ofSeconds(10).toNanos();

    static final class Node {
        /** The base URL, without a trailing slash. */
        final String url;

        /** host:port, as in the qiang-leader header. */
        private final String address;

        private long avoidUntil = Long.MIN_VALUE;

        private Node(String text) {
            URI uri = URI.create(text);
            boolean tls = "https".equals(uri.getScheme());
            if (!(tls || "http".equals(uri.getScheme())) || uri.getHost() == null || text.matches(".*[@?#].*")) {
                throw new IllegalArgumentException("a node URL must look like http://host:7400 or https://host:7400");
            }
            url = text.replaceAll("/+$", "");
            address = uri.getHost() + ":" + (uri.getPort() >= 0 ? uri.getPort() : tls ? 443 : 80);
        }
    }

    final List<Node> all;
    private Node preferred;

    Nodes(List<String> urls) {
        if (urls.isEmpty()) {
            throw new IllegalArgumentException("at least one node URL is required");
        }
        all = urls.stream().map(Node::new).toList();
        preferred = all.get(0);
    }

    /** The wanted or the preferred node, unless it failed recently. Otherwise the one with the oldest failure. */
    Node pick(Node wanted) {
        Node node = wanted == null ? preferred : wanted;
        if (node.avoidUntil <= System.nanoTime()) {
            return node;
        }
        return Collections.min(all, Comparator.comparingLong(other -> other.avoidUntil));
    }

    /** A random node that has not failed recently. If all have, the one with the oldest failure. */
    Node pickAny() {
        List<Node> healthy = healthy();
        return healthy.isEmpty() ? pick(null) : healthy.get(ThreadLocalRandom.current().nextInt(healthy.size()));
    }

    List<Node> healthy() {
        long now = System.nanoTime();
        return all.stream().filter(node -> node.avoidUntil <= now).toList();
    }

    /** Records a response that does not name the leader. */
    void served(Node node) {
        node.avoidUntil = Long.MIN_VALUE;
    }

    void responded(Node node, String leader) {
        served(node);
        preferred = all.stream().filter(other -> other.address.equalsIgnoreCase(leader)).findAny().orElse(node);
    }

    void failed(Node node) {
        node.avoidUntil = System.nanoTime() + AVOID_NANOS;
    }
}
