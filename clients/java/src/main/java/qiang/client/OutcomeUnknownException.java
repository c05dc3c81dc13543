package qiang.client;

/** The request may or may not have taken effect. */
public final class OutcomeUnknownException extends QiangException {
    private static final long serialVersionUID = 1L;

    /** Applications need this constructor only in their tests. */
    public OutcomeUnknownException(String detail, Throwable cause) {
        this(detail, cause, null);
    }

    OutcomeUnknownException(String detail, Throwable cause, String requestId) {
        super("the request may or may not have taken effect: " + detail, cause, requestId);
    }
}
