// The options, filters and results of the client's methods.

import type {
  Channel,
  ErrorCode,
  Item,
  Limits,
  Order,
  OrderState,
  Price,
  Problem,
  PromotionState,
  PromotionTerms,
  Rate,
  Units,
  WaitingList,
} from "./types.js";

export type * from "./types.js";

export type RefusalCode = ErrorCode;

export interface CallOptions {
  /** Replaces the client's timeout for this call. */
  timeoutMs?: number | undefined;
  /** Aborting has the same effect as reaching the timeout. */
  signal?: AbortSignal | undefined;
}

export interface SettleOptions extends CallOptions {
  /** The keys that paid, such as `{ card: fingerprint }`. */
  keys?: Readonly<Record<string, string>> | undefined;
}

/** One attempt of a call. */
export interface Attempt {
  /** `grab`, `settle`, `confirm`, `cancel`, or a route such as `GET /v1/orders/{id}`. */
  operation: string;
  /** The URL of the node that responded, or else of the last one that was tried. Undefined if none was tried. */
  node: string | undefined;
  requestId: string | undefined;
  durationMs: number;
  outcome: "success" | "rejected" | "not_executed" | "unknown";
  /** 0 without a usable response. */
  status: number;
  /** The code of a node's error, or else empty. */
  code: string;
}

/** A business refusal, such as `sold_out`. */
export interface Refusal extends Problem {
  code: RefusalCode;
}

export interface Grant {
  order_id: string;
  /** An earlier attempt had been granted. This is a normal success. */
  replayed: boolean;
  pay_by: string;
  items: (Item & { remaining: number })[];
  /** The order of a replayed `grab` has other items or another pin by now. */
  changed?: boolean;
  /** The order as it is now, if it has changed, or if it existed before a `reserve`. */
  order?: Order;
}

/** The final result of a payment. Each list has at most one line for a promotion. */
export interface Settlement {
  order: Order;
  /** The paid units that are confirmed, with their value. */
  sold: Units[];
  /** Store the first result, and refund these totals once. A line without units is an overpayment. */
  unsold: Units[];
  /**
   * A code such as `key_limit` for the promotion of each unsold line. Newer nodes may add codes. It may be missing
   * after a retry.
   */
  unsold_reasons?: Record<string, string>;
}

export type GrabResult = ({ granted: true } & Grant) | ({ granted: false } & Refusal);

/** An order on a waiting list or in a draw. It holds no units. */
export interface Waiting {
  order_id: string;
  /** The place on the list, from 1. Null before a draw. */
  position: number | null;
  /** The order was waiting already. */
  replayed: boolean;
}

export type GrabOrWaitResult = ({ waiting: false } & GrabResult) | ({ granted: false; waiting: true } & Waiting);

export type OrderResult = { ok: true; order: Order } | ({ ok: false } & Refusal);

export interface OrderFilter {
  promotion_id?: string;
  pin?: string;
  state?: OrderState;
  pay_before?: string | Date;
}

/** Terms whose price may lack `original_cents`, if there is no higher original price. */
export type WithOptionalOriginalPrice<Terms> = Omit<Terms, "price"> & {
  price?: (Omit<Price, "original_cents"> & { original_cents?: number }) | null;
};

/** A JSON merge patch: omitted fields stay unchanged at every level, and `null` removes a value. */
export interface PromotionPatch extends Omit<PromotionTerms, "limits" | "rate" | "price" | "waiting_list"> {
  /** Units to add. A negative value removes units, at most as many as remain. */
  add_quantity?: number;
  /** If the promotion has a different `version`, nothing is changed. That makes it safe to repeat the patch. */
  expected_version?: number;
  /** Replaces the whole list. */
  sku_ids?: readonly string[];
  waiting_list?: Partial<WaitingList> | null;
  limits?: (Omit<Limits, "per_key"> & { per_key?: Record<string, number | null> | null }) | null;
  rate?: { [Name in keyof Rate]?: number | null } | null;
  price?: Partial<Price> | null;
}

export interface PromotionFilter {
  promotion_ids?: readonly string[];
  sku_id?: string;
  state?: PromotionState;
}

/** Up to 100 ids, of both kinds together. */
export interface AvailabilityQuery {
  sku_ids?: readonly string[];
  promotion_ids?: readonly string[];
  /** Shows what a buyer on this channel gets. */
  channel?: Channel | undefined;
  /** Lists only the running and the next sale of each SKU. */
  current?: boolean | undefined;
}

export interface AvailabilityOptions extends CallOptions, Pick<AvailabilityQuery, "channel"> {}
