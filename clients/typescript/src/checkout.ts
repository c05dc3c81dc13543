// The rules of `reserve` and `settle`, without any IO.

import type { Item, Order, OrderResult, Refusal, Settlement, Units } from "./api.js";
import { ApiError, invalidRequest, OutcomeUnknownError } from "./errors.js";

/** A line is refused at most for its units, its stock, and its price after each. */
const STEPS_PER_LINE = 4;
/** These allow for concurrent changes. */
const STEPS_SPARE = 8;

let lastRevision = 0;

/** The time in microseconds. It increases even if the clock does not. */
export function nextRevision(): number {
  lastRevision = Math.max(Date.now() * 1000, lastRevision + 1);
  return lastRevision;
}

/** Checks the response to a `settle`. A missing list must not read as nothing to refund. */
export function settlementOf(body: Partial<Settlement>, requestId: string | undefined): Settlement {
  const { order, sold, unsold, unsold_reasons } = body;
  if (order && Array.isArray(sold) && Array.isArray(unsold)) {
    return unsold_reasons ? { order, sold, unsold, unsold_reasons } : { order, sold, unsold };
  }
  throw new OutcomeUnknownError("the response is malformed", { requestId });
}

/**
 * Settles with confirms and a cancel, for a cluster that lacks the request `settle`. It confirms as much of the paid
 * lines as possible, and cancels the order if that is nothing.
 */
export class Payment {
  readonly #paid: Map<string, Units>;
  #wanted: Map<string, Units>;
  #stepsLeft: number;

  constructor(
    readonly orderId: string,
    paid: Map<string, Units>,
  ) {
    this.#paid = paid;
    this.#wanted = new Map(this.#paid);
    this.#stepsLeft = STEPS_PER_LINE * this.#paid.size + STEPS_SPARE;
  }

  request(): [kind: string, body: object] {
    if (this.#wanted.size) return ["confirm", { order_id: this.orderId, items: [...this.#wanted.values()] }];
    // Without `refund`, a cancel leaves a confirmed order alone.
    return ["cancel", { order_id: this.orderId, reason: "downstream" }];
  }

  /** Takes the result of the request. Returns undefined while the order is not final. */
  advance(result: OrderResult): Settlement | undefined {
    if (result.ok) return this.#settlement(result.order);
    if (result.code === "order_confirmed") {
      if (result.order) return this.#settlement(result.order);
      this.#wanted = new Map(this.#paid);
    } else if (result.code === "order_returned" || result.code === "order_waiting") {
      this.#wanted.clear();
    } else {
      this.#reduce(result);
    }
    if (--this.#stepsLeft) return undefined;
    throw new OutcomeUnknownError("the order keeps changing, and is not final", { requestId: result.request_id });
  }

  #reduce(refusal: Refusal): void {
    const { order, promotion_id: refusing, total_cents: total } = refusal;
    if (refusal.status !== 409 || !order || !refusing) throw new ApiError(refusal);
    const isInPool = (line: Units) => itemOf(order, line)?.pools?.includes(refusing);
    const line = this.#wanted.get(refusing) ?? [...this.#wanted.values()].findLast(isInPool);
    if (!line) throw new ApiError(refusal);
    let quantity = 0;
    if (refusal.code === "not_held") quantity = itemOf(order, line)?.quantity ?? 0;
    if (refusal.code === "sold_out") quantity = refusal.remaining ?? 0;
    if (quantity > 0 && quantity < line.quantity) {
      // The whole total stays, because the remaining units may cost more than their share.
      this.#wanted.set(line.promotion_id, { ...line, quantity });
    } else if (total !== undefined && refusal.currency === line.currency && total < (line.total_cents ?? 0)) {
      this.#wanted.set(line.promotion_id, resized(line, line.quantity, total));
    } else {
      this.#wanted.delete(line.promotion_id);
    }
  }

  #settlement(order: Order): Settlement {
    const settlement: Settlement = { order, sold: [], unsold: [] };
    for (const paid of this.#paid.values()) {
      // A returned order still lists its last items.
      const part = soldPart(paid, order.state === "confirmed" ? itemOf(order, paid) : undefined);
      const rest = resized(paid, paid.quantity - part.quantity, (paid.total_cents ?? 0) - (part.total_cents ?? 0));
      if (part.quantity) settlement.sold.push(part);
      if (rest.quantity || rest.total_cents) settlement.unsold.push(rest);
    }
    return settlement;
  }
}

export function summed(lines: readonly Units[]): Map<string, Units> {
  if (!lines.length || !lines.every((line) => line.quantity >= 1)) {
    throw invalidRequest("a payment needs at least one item, and each item at least one unit");
  }
  const sums = new Map<string, Units>();
  for (const line of lines) {
    const before = sums.get(line.promotion_id) ?? resized(line, 0, 0);
    if (before.currency !== line.currency || (typeof line.total_cents === "number") !== (line.currency !== undefined)) {
      throw invalidRequest("the items of a promotion need totals in one currency, or neither");
    }
    const total = (before.total_cents ?? 0) + (line.total_cents ?? 0);
    sums.set(line.promotion_id, resized(line, before.quantity + line.quantity, total));
  }
  return sums;
}

/** Only a grab checks SKUs, and an older node would reject another request that names them. */
export function withoutSkus(lines: readonly Units[]): Units[] {
  return lines.map(({ sku_ids: _, ...line }) => line);
}

function itemOf(order: Order, line: Units): Item | undefined {
  return order.items.find((item) => item.promotion_id === line.promotion_id);
}

/** A line without a total stays without one. */
function resized({ promotion_id, currency }: Units, quantity: number, total_cents: number): Units {
  return currency === undefined ? { promotion_id, quantity } : { promotion_id, quantity, total_cents, currency };
}

function share(total: number, part: number, whole: number): number {
  return Number((BigInt(total) * BigInt(part)) / BigInt(whole));
}

function partOf(line: Units, quantity: number): Units {
  return resized(line, quantity, share(line.total_cents ?? 0, quantity, line.quantity));
}

/** Its total is the confirmed value. Without a price in the paid currency, it is its share of the payment. */
function soldPart(paid: Units, item: Item | undefined): Units {
  const quantity = Math.min(paid.quantity, item?.quantity ?? 0);
  if (!quantity || item?.price_cents === undefined || item.currency !== paid.currency) return partOf(paid, quantity);
  let value = item.quantity * item.price_cents;
  for (const units of item.added ?? []) value += units.quantity * ((units.price_cents ?? 0) - item.price_cents);
  return resized(paid, quantity, Math.min(paid.total_cents ?? 0, share(value, quantity, item.quantity)));
}
