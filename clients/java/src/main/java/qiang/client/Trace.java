package qiang.client;

/** Where an HTTP request went. The calls of a batch share it. Used on the event loop. */
final class Trace {
    String requestId;

    /** The node that responded, or else the last one that was tried. */
    Nodes.Node node;
}
