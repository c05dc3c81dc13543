package qiang.client;

/** A business refusal, such as {@code sold_out}. */
public record Refusal(Problem problem) implements GrabResult, OrderResult {
    @Override
    public String code() {
        return problem.code();
    }
}
