package qiang.client;

/** The base class of the errors of a call. A business refusal is a {@link Refusal}, not an exception. */
public abstract sealed class QiangException extends RuntimeException
        permits ApiException, UnavailableException, OutcomeUnknownException {
    private static final long serialVersionUID = 1L;

    private final String requestId;

    QiangException(String message, Throwable cause, String requestId) {
        super(requestId == null ? message : message + " (request " + requestId + ")", cause);
        this.requestId = requestId;
    }

    /** The {@code X-Request-Id} of the last attempt, or null if the call made no attempt. */
    public String requestId() {
        return requestId;
    }
}
