package qiang.client;

import java.time.Duration;

/**
 * An HTTP request.
 *
 * @param body JSON, or null
 * @param longPoll how long the node may hold the request
 * @param node if not null, this node is used unless it fails
 */
record Request(String method, String path, String body, Effect effect, Duration longPoll, Nodes.Node node) {
    enum Effect {
        /** Changes nothing. */
        READ,
        /** Can be repeated. */
        IDEMPOTENT,
        /** A second or late copy would do harm, so the request is retried only if nothing was done. */
        ONCE
    }

    static Request read(String path, Duration longPoll, Nodes.Node node) {
        return new Request("GET", path, null, Effect.READ, longPoll, node);
    }

    static Request read(String path) {
        return read(path, Duration.ZERO, null);
    }

    static Request write(String method, String path, String body, Effect effect) {
        return new Request(method, path, body, effect, Duration.ZERO, null);
    }
}
