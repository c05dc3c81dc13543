package qiang.client;

import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * The calls of {@link QiangClient}, with futures. A future fails with a {@link QiangException}.
 *
 * <p>Calls on one order take effect in the order in which they were made, even if you do not wait for their futures.
 * Cancelling a future has the same effect as reaching the timeout.
 */
public final class AsyncQiangClient {
    private final Session session;
    private final Operations operations;
    private final Duration timeout;

    AsyncQiangClient(Session session, Duration timeout) {
        this.session = session;
        this.operations = session.operations;
        this.timeout = timeout;
    }

    /** See {@link QiangClient#reserve}. */
    public CompletableFuture<GrabResult> reserve(Grab cart) {
        return session.async(timeout, () -> operations.reserve(cart));
    }

    /** See {@link QiangClient#settle}. */
    public CompletableFuture<Settlement> settle(String orderId, Collection<Line> paid) {
        return settle(orderId, paid, Map.of());
    }

    /** See {@link QiangClient#settle(String, Collection, Map)}. */
    public CompletableFuture<Settlement> settle(String orderId, Collection<Line> paid, Map<String, String> keys) {
        return session.async(timeout, () -> operations.settle(orderId, paid, keys));
    }

    /** See {@link QiangClient#grab}. */
    public CompletableFuture<GrabResult> grab(Grab grab) {
        return session.async(timeout, () -> operations.grab(grab));
    }

    /** See {@link QiangClient#grabOrWait}. */
    public CompletableFuture<GrabOrWaitResult> grabOrWait(Grab grab) {
        return session.async(timeout, () -> operations.grabOrWait(grab));
    }

    /** See {@link QiangClient#confirm}. */
    public CompletableFuture<OrderResult> confirm(String orderId) {
        return session.async(timeout, () -> operations.confirm(orderId));
    }

    /** See {@link QiangClient#confirmItems}. */
    public CompletableFuture<OrderResult> confirmItems(String orderId, Collection<Line> items) {
        return session.async(timeout, () -> operations.confirmItems(orderId, items));
    }

    /** See {@link QiangClient#cancel}. */
    public CompletableFuture<OrderResult> cancel(String orderId, Cancel cancel) {
        return session.async(timeout, () -> operations.cancel(orderId, cancel));
    }

    /** See {@link QiangClient#abandon}. */
    public CompletableFuture<OrderResult> abandon(String orderId, Collection<String> promotionIds) {
        return session.async(timeout, () -> operations.abandon(orderId, promotionIds));
    }

    /** See {@link QiangClient#getOrder}. */
    public CompletableFuture<Order> getOrder(String orderId) {
        return session.async(timeout, () -> operations.getOrder(orderId));
    }

    /** See {@link QiangClient#changeOrder}. */
    public CompletableFuture<OrderResult> changeOrder(String orderId, OrderChange change) {
        return session.async(timeout, () -> operations.changeOrder(orderId, change));
    }

    /** See {@link QiangClient#createPromotion}. */
    public CompletableFuture<Promotion> createPromotion(NewPromotion promotion) {
        return session.async(timeout, () -> operations.createPromotion(promotion));
    }

    /** See {@link QiangClient#getPromotion}. */
    public CompletableFuture<Promotion> getPromotion(String promotionId) {
        return session.async(timeout, () -> operations.getPromotion(promotionId));
    }

    /** See {@link QiangClient#mergePromotion}. */
    public CompletableFuture<Promotion> mergePromotion(String promotionId, PromotionPatch patch) {
        return session.async(timeout, () -> operations.mergePromotion(promotionId, patch));
    }

    /** See {@link QiangClient#stopPromotion}. */
    public CompletableFuture<Promotion> stopPromotion(String promotionId) {
        return session.async(timeout, () -> operations.stopPromotion(promotionId));
    }

    /** See {@link QiangClient#resumePromotion}. */
    public CompletableFuture<Promotion> resumePromotion(String promotionId) {
        return session.async(timeout, () -> operations.resumePromotion(promotionId));
    }

    /** See {@link QiangClient#callOffPromotion}. */
    public CompletableFuture<Promotion> callOffPromotion(String promotionId, boolean refund) {
        return session.async(timeout, () -> operations.callOffPromotion(promotionId, refund));
    }

    /** See {@link QiangClient#deletePromotion}. */
    public CompletableFuture<Promotion> deletePromotion(String promotionId) {
        return session.async(timeout, () -> operations.deletePromotion(promotionId));
    }

    /** See {@link QiangClient#availability}. */
    public CompletableFuture<Availability> availability(String promotionId) {
        return session.async(timeout, () -> operations.availability(promotionId));
    }

    /** See {@link QiangClient#availabilityOn}. */
    public CompletableFuture<Availability> availabilityOn(String promotionId, String channel) {
        return session.async(timeout, () -> operations.availabilityOn(promotionId, channel));
    }

    /** See {@link QiangClient#availabilityList(Collection, Collection)}. */
    public CompletableFuture<AvailabilityList> availabilityList(
            Collection<String> skuIds, Collection<String> promotionIds) {
        return availabilityList(new AvailabilityQuery().skuIds(skuIds).promotionIds(promotionIds));
    }

    /** See {@link QiangClient#availabilityList(AvailabilityQuery)}. */
    public CompletableFuture<AvailabilityList> availabilityList(AvailabilityQuery query) {
        return session.async(timeout, () -> operations.availabilityList(query));
    }

    /** See {@link QiangClient#erase}. */
    public CompletableFuture<Long> erase(String pin) {
        return session.async(timeout, () -> operations.erase(pin));
    }
}
