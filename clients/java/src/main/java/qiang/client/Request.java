package qiang.client;

import java.time.Duration;
import java.util.regex.Pattern;

/**
 * An HTTP request.
 *
 * @param body JSON, or null
 * @param longPoll how long the node may hold the request
 * @param node if not null, this node is used unless it fails
 * @param anyNode every node answers it from its own replica, so it goes to a near node, and calls may share it
 * @param etag if not null, the node sends no body if it still has this tag. Such a request must not be shared
 */
record Request(
        String method, String path, String contentType, String body, Effect effect, Duration longPoll,
        Nodes.Node node, boolean anyNode, String etag) {
    private static final String JSON = "application/json";
    private static final String MERGE_PATCH = "application/merge-patch+json";
    private static final Pattern ID = Pattern.compile("^(/v1/[^/]+/)[^/]+");

    enum Effect {
        /** Changes nothing. */
        READ,
        /** Can be repeated. */
        IDEMPOTENT,
        /** A second or late copy would do harm, so the request is retried only if nothing was done. */
        ONCE
    }

    static Request read(String path, Duration longPoll, Nodes.Node node) {
        return new Request("GET", path, JSON, null, Effect.READ, longPoll, node, false, null);
    }

    static Request read(String path) {
        return read(path, Duration.ZERO, null);
    }

    static Request readFromAnyNode(String path) {
        return new Request("GET", path, JSON, null, Effect.READ, Duration.ZERO, null, true, null);
    }

    static Request readIfChanged(String path, String etag, Nodes.Node node) {
        return new Request("GET", path, JSON, null, Effect.READ, Duration.ZERO, node, true, etag);
    }

    static Request write(String method, String path, String body, Effect effect) {
        return new Request(method, path, JSON, body, effect, Duration.ZERO, null, false, null);
    }

    static Request mergePatch(String path, String body) {
        return new Request("PATCH", path, MERGE_PATCH, body, Effect.ONCE, Duration.ZERO, null, false, null);
    }

    /** The method and the path, without ids. */
    String route() {
        return method + " " + ID.matcher(path.split("\\?")[0]).replaceFirst("$1{id}");
    }
}
