package qiang.client;

/** Lets up to {@code max} orders wait for units. */
public record WaitingList(long max) {
    static WaitingList of(JsonObject json) {
        return new WaitingList(json.number("max"));
    }
}
