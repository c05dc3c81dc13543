package qiang.client;

import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/** The work of one call. It is created and encoded on the caller's thread, and runs on the event loop. */
interface Operation<T> extends Function<Call, CompletableFuture<T>> {}
