package qiang.client;

/** A {@link Grant} or a {@link Refusal}. */
public sealed interface GrabResult extends GrabOrWaitResult permits Grant, Refusal {}
