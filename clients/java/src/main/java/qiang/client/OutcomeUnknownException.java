package qiang.client;

/** The request may or may not have taken effect. */
public final class OutcomeUnknownException extends QiangException {
    private static final long serialVersionUID = 1L;

    /** Applications need this constructor only in their tests. */
    public OutcomeUnknownException(String detail, Throwable cause) {
        super("the request may or may not have taken effect: " + detail, cause);
    }
}
