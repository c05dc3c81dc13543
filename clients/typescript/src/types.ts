// The bodies of the HTTP API, with its field names. Times are RFC 3339 strings.

/** One of the known strings, or a value that a newer server has added. */
export type Open<Known extends string> = Known | (string & {});

/** A built-in channel, or one that the cluster's configuration declares. */
export type Channel = Open<"app" | "wechat" | "qq" | "web">;
export type CancelReason = Open<"user" | "stock" | "downstream">;
export type OrderState = Open<"waiting" | "held" | "confirmed" | "returned">;
export type PromotionState = Open<"scheduled" | "active" | "sold_out" | "stopped" | "ended" | "deleted">;
export type RefusalCode = Open<
  | "promotion_not_found"
  | "not_started"
  | "ended"
  | "stopped"
  | "deleted"
  | "channel_closed"
  | "rate_limited"
  | "order_limit"
  | "pin_limit"
  | "unpaid_limit"
  | "ip_limit"
  | "key_limit"
  | "sold_out"
  | "waiting_list_full"
  | "draw_pending"
  | "order_not_found"
  | "order_waiting"
  | "order_returned"
  | "order_confirmed"
  | "order_mismatch"
>;

export interface CallOptions {
  /** Replaces the client's timeout for this call. */
  timeoutMs?: number | undefined;
  /** Aborting has the same effect as reaching the timeout. */
  signal?: AbortSignal | undefined;
}

/** An error response. */
export interface Problem {
  status: number;
  code: string;
  detail: string;
  /** The path of the invalid field. */
  field?: string;
  /** The promotion that rejected the request. */
  promotion_id?: string;
  remaining?: number;
  /** The existing order with this id. */
  order?: Order;
  /** The orders that count towards the limit. */
  orders?: string[];
  version?: number;
  /** A cursor just before the oldest available change. */
  oldest?: string;
  /** The current id of the change feed. */
  history?: string;
  /** The name of the key that is missing or has reached its limit. */
  key?: string;
  /** The wait after `rate_limited`. */
  retry_after_ms?: number;
  /** Names the request in the logs of the node. */
  request_id?: string;
}

/** One attempt of a call. */
export interface Attempt {
  /** `grab`, `confirm`, `cancel`, or a route such as `GET /v1/orders/{id}`. */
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

export interface GrabRequest {
  /** The idempotency key. Choose it before the call, and store it with your order. */
  order_id: string;
  /** The buyer's account id. */
  pin: string;
  ip: string;
  channel: Channel;
  items: readonly { promotion_id: string; quantity: number }[];
  /** Identifies the buyer for `limits.per_key`, such as `{ card: fingerprint }`. */
  keys?: Readonly<Record<string, string>>;
}

/** Units that an exchange added to an item, at the price of that time. The item's `quantity` includes them. */
export interface AddedUnits {
  quantity: number;
  price_cents?: number;
  currency?: string;
  at: string;
}

export interface Item {
  promotion_id: string;
  quantity: number;
  price_cents?: number;
  currency?: string;
  added?: AddedUnits[];
  /** Only in an order, and only if the item has a price. */
  refunded_cents?: number;
  /** Only in an order: the pools that the item takes its units from. */
  pools?: string[];
}

/** What an order has had refunded for one promotion in one currency, also if it lists no such item any more. */
export interface Refund {
  promotion_id: string;
  currency: string;
  refunded_cents: number;
}

/** The payments and refunds of a promotion in one currency. */
export interface Revenue {
  currency: string;
  paid_cents: number;
  refunded_cents: number;
}

export interface Grant {
  order_id: string;
  /** An earlier attempt had been granted. This is a normal success. */
  replayed: boolean;
  pay_by: string;
  items: (Item & { remaining: number })[];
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

export interface Order {
  order_id: string;
  state: OrderState;
  /** Null, like `ip`, if the order was cancelled before its grab or its buyer was erased. */
  pin: string | null;
  ip: string | null;
  channel: Channel | null;
  items: Item[];
  granted_at: string | null;
  pay_by: string | null;
  closed_at: string | null;
  reason: CancelReason | "expired" | "not_served" | null;
  /** The place on the waiting list, from 1. Null before a draw, and once the order has left the list. */
  position?: number | null;
  /** Only if the order joined a waiting list: whether it entered the draw. */
  draw_entry?: boolean;
  /** Only if the order joined a waiting list: whether it was granted its units. */
  served?: boolean;
  /** Stays set after a refund. An older node omits it. */
  confirmed_at?: string | null;
  refunds?: Refund[];
}

export type OrderResult = { ok: true; order: Order } | ({ ok: false } & Refusal);

export interface Cancel {
  reason: CancelReason;
  /** Required to cancel a confirmed order. */
  refund?: boolean;
  /** The promotions of the order. With them, the cancel takes effect even if the grab has not arrived yet. */
  promotion_ids?: readonly string[];
}

export interface OrderChange {
  /** The units to keep. */
  items?: readonly { promotion_id: string; quantity: number }[];
  /** Target quantities that may be larger or new. They are decided together with `items`. */
  take?: readonly { promotion_id: string; quantity: number }[];
  /** Needed if a promotion in `take` limits a key that the order lacks. */
  keys?: Readonly<Record<string, string>>;
  refund?: boolean;
  restock?: boolean;
  pay_by?: string | Date;
  pin?: string;
}

export interface OrderFilter {
  promotion_id?: string;
  pin?: string;
  state?: OrderState;
  pay_before?: string | Date;
}

export interface Limits {
  per_order?: number | null;
  per_pin?: number | null;
  per_ip?: number | null;
  unpaid_per_pin?: number | null;
  ipv6_prefix?: number | null;
  /** The units for each value of a key, such as `{ card: 1 }`. */
  per_key?: Record<string, number> | null;
  /** The limits per pin, ip and key count only the grants of this last period. */
  period_ms?: number | null;
  unpaid_counts_cancels?: boolean | null;
}

/** Attempts per window: of all callers, of one account, and of one IP address. At least one is needed. */
export interface Rate {
  window_ms: number;
  attempts?: number;
  per_pin?: number;
  per_ip?: number;
}

export interface WaitingList {
  max: number;
}

export interface Draw {
  at: string;
  /** The SHA-256 of the seed, in hexadecimal. */
  commitment: string;
  /** Null until the draw has taken place. */
  seed: string | null;
}

export interface Price {
  original_cents: number;
  promotion_cents: number;
  currency: string;
}

/** Terms whose price may lack `original_cents`, if there is no higher original price. */
export type WithOptionalOriginalPrice<Terms> = Omit<Terms, "price"> & {
  price?: (Omit<Price, "original_cents"> & { original_cents?: number }) | null;
};

export interface PromotionTerms {
  title?: string;
  starts_at?: string | Date | null;
  ends_at?: string | Date | null;
  limits?: Limits;
  rate?: Rate | null;
  payment_timeout_ms?: number;
  channels?: readonly Channel[];
  price?: Price | null;
  waiting_list?: WaitingList | null;
  /** Needs a waiting list. A change can only move a draw that has not taken place. */
  draw?: { at: string | Date };
  /** The promotions whose stock and limits this one shares. */
  pools?: readonly string[] | null;
}

export interface NewPromotion extends PromotionTerms {
  promotion_id: string;
  quantity: number;
  kind?: number;
  sku_ids?: readonly string[];
}

/** Omitted fields stay unchanged, and `null` removes a value. */
export interface PromotionChange extends PromotionTerms {
  add_quantity?: number;
  expected_version?: number;
}

/** A JSON merge patch: omitted fields stay unchanged at every level, and `null` removes a value. */
export interface PromotionPatch extends Omit<PromotionChange, "limits" | "rate" | "price"> {
  limits?: (Omit<Limits, "per_key"> & { per_key?: Record<string, number | null> | null }) | null;
  rate?: { [Name in keyof Rate]?: number | null } | null;
  price?: Partial<Price> | null;
}

export interface PromotionFilter {
  promotion_ids?: readonly string[];
  sku_id?: string;
  state?: PromotionState;
}

export interface Promotion {
  promotion_id: string;
  kind: number;
  title: string;
  sku_ids: string[];
  starts_at: string | null;
  ends_at: string | null;
  limits: Limits;
  rate: Rate | null;
  payment_timeout_ms: number;
  channels: Channel[];
  price: Price | null;
  quantity: number;
  added: number;
  remaining: number;
  held: number;
  confirmed: number;
  granted: number;
  returned: number;
  state: PromotionState;
  current_price_cents: number | null;
  version: number;
  created_at: string;
  waiting_list?: WaitingList;
  draw?: Draw;
  pools?: string[];
  /** The smallest remainder of the promotion and its pools. A node without support for pools omits it. */
  available?: number;
  /** The number of waiting orders. Only with a waiting list. */
  waiting?: number;
  /** An older node omits it. */
  revenue?: Revenue[];
  /** `revenue` lacks some older orders. */
  revenue_incomplete?: boolean;
}

export interface Availability {
  promotion_id: string;
  state: PromotionState;
  remaining: number;
  price_state: Open<"promotion" | "original">;
  current_price_cents: number | null;
  currency: string | null;
  starts_at: string | null;
  ends_at: string | null;
  server_time: string;
  /** As in `Promotion`. */
  available?: number;
  /** Whether a grab of one unit would be granted, limits aside. An older node omits this and the next fields. */
  buyable?: boolean;
  /** The code that such a grab would get. */
  reason?: RefusalCode | null;
  draw_at?: string | null;
  /** Whether `grabOrWait` could join the list or the draw. */
  waiting_list_open?: boolean;
}

export type ChangeType = Open<
  | "order.waiting"
  | "order.granted"
  | "order.confirmed"
  | "order.returned"
  | "order.changed"
  | "promotion.created"
  | "promotion.changed"
  | "promotion.closed"
  | "promotion.called_off"
  | "buyer.erased"
>;

export interface ChangeItem {
  promotion_id: string;
  quantity: number | null;
  /** The units that this change gave back. */
  released?: number;
  /** The units that this exchange added. */
  taken?: number;
  added?: AddedUnits[];
  price_cents: number | null;
  currency: string | null;
}

/** An entry of the change feed. Its type determines which fields it has. Skip types that you do not know. */
export interface Change {
  cursor: string;
  type: ChangeType;
  at: string;
  order_id?: string;
  promotion_id?: string;
  pin?: string | null;
  reason?: string | null;
  paid?: boolean;
  pay_by?: string | null;
  items?: ChangeItem[];
  draw_entry?: boolean;
  served?: boolean;
  /** The name of the token that made an audited change. */
  by?: string;
  /** In `buyer.erased`: the orders from which the account was removed. */
  order_ids?: string[];
  /** Those of `order_ids` that belong to another account now. */
  handed_over_ids?: string[];
  /** Those of `order_ids` that another account had grabbed. */
  received_ids?: string[];
  /** What this change has added to the revenue of its promotions. */
  amounts?: (Revenue & { promotion_id: string })[];
  /** Marks the change that starts a call-off. `refund` means that paid orders are released too. */
  call_off?: { refund: boolean };
  [field: string]: unknown;
}
