package qiang.client;

import java.util.Map;

/** Where an HTTP request went. The calls of a batch share it. Used on the event loop. */
final class Trace {
    String requestId;

    /** The node that responded, or else the last one that was tried. */
    Nodes.Node node;

    /** The headers of the response, with their names in lower case. */
    Map<String, String> headers = Map.of();
}
