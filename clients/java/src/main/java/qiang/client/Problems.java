package qiang.client;

import java.util.Map;

/** Builds and describes a {@link Problem}. */
final class Problems {
    private Problems() {}

    /** A problem that the client reports itself. Its code is empty if the response is not from a node. */
    static Problem of(int status, String code, String detail) {
        return new Problem(new JsonObject(Map.of("status", (long) status, "code", code)).with("detail", detail));
    }

    static Problem withRequestId(Problem problem, String requestId) {
        return new Problem(problem.json.with("request_id", requestId));
    }

    static String summary(Problem problem) {
        String detail = problem.detail();
        return problem.status() == 0 ? detail : problem.status() + " " + problem.code() + ": " + detail;
    }
}
