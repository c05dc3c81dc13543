// The rules of `reserve` and `settle`, without any IO.

import type { Settlement, Units } from "./api.js";
import { invalidRequest, OutcomeUnknownError } from "./errors.js";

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

/** A line without a total stays without one. */
function resized({ promotion_id, currency }: Units, quantity: number, total_cents: number): Units {
  return currency === undefined ? { promotion_id, quantity } : { promotion_id, quantity, total_cents, currency };
}
