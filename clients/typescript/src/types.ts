// The bodies of the HTTP API, with its field names. Times are RFC 3339 strings.

/** One of the known strings, or a value that a newer server has added. */
export type Open<Known extends string> = Known | (string & {});

export type Channel = Open<"app" | "wechat" | "qq" | "web">;
export type CancelReason = Open<"user" | "stock" | "downstream">;
export type OrderState = Open<"held" | "confirmed" | "returned">;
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
  | "sold_out"
  | "order_not_found"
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
}

export interface Item {
  promotion_id: string;
  quantity: number;
  price_cents?: number;
  currency?: string;
}

export interface Grant {
  order_id: string;
  /** An earlier attempt had been granted. This is a normal success. */
  replayed: boolean;
  pay_by: string;
  items: (Item & { remaining: number })[];
}

export type GrabResult = ({ granted: true } & Grant) | ({ granted: false } & Refusal);

export interface Order {
  order_id: string;
  state: OrderState;
  pin: string | null;
  ip: string | null;
  channel: Channel | null;
  items: Item[];
  granted_at: string | null;
  pay_by: string | null;
  closed_at: string | null;
  reason: CancelReason | "expired" | null;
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
}

export interface Rate {
  window_ms: number;
  attempts: number;
}

export interface Price {
  original_cents: number;
  promotion_cents: number;
  currency: string;
}

export interface PromotionTerms {
  title?: string;
  starts_at?: string | Date | null;
  ends_at?: string | Date | null;
  limits?: Limits;
  rate?: Rate | null;
  payment_timeout_ms?: number;
  channels?: readonly Channel[];
  price?: Price | null;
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
}

export type ChangeType = Open<
  | "order.granted"
  | "order.confirmed"
  | "order.returned"
  | "order.changed"
  | "promotion.created"
  | "promotion.changed"
  | "promotion.closed"
>;

export interface ChangeItem {
  promotion_id: string;
  quantity: number | null;
  /** The units that this change gave back. */
  released?: number;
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
  [field: string]: unknown;
}
