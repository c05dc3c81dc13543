/**
 * Client for the qiang flash-sale engine, with automatic batching and failover. Start with {@link QiangClient}.
 *
 * <p>States, reasons and codes are strings, because a newer server may add some. A value that is not set is null.
 */
package qiang.client;
