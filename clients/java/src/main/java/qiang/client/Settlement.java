package qiang.client;

import java.util.List;

/**
 * The final result of a payment. Each list has at most one line for a promotion.
 * {@link QiangClient#settleWithDetails} also says why a line is unsold.
 *
 * @param sold the paid units that are confirmed, with their value
 * @param unsold the rest of the payment. Store the first result, and refund its totals once. A line without
 *     units is an overpayment
 */
public record Settlement(Details.Order order, List<Line> sold, List<Line> unsold) {}
