// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.
// The bodies of the HTTP API, with its field names. Times are RFC 3339 strings.

/** One of the known strings, or a value that a newer server has added. */
export type Open<Known extends string> = Known | (string & {});

export type Channel = Open<"app" | "wechat" | "qq" | "web">;

export type CancelReason = Open<"user" | "stock" | "downstream">;

export type OrderState = Open<"held" | "confirmed" | "returned" | "waiting">;

export type PromotionState = Open<"scheduled" | "active" | "sold_out" | "stopped" | "ended" | "deleted">;

export type ChangeType = Open<
  | "order.granted"
  | "order.confirmed"
  | "order.returned"
  | "order.changed"
  | "promotion.created"
  | "promotion.changed"
  | "promotion.closed"
  | "order.waiting"
  | "buyer.erased"
  | "promotion.called_off"
>;

export type ErrorCode = Open<
  | "invalid_request"
  | "body_too_large"
  | "not_found"
  | "promotion_not_found"
  | "order_not_found"
  | "version_not_found"
  | "node_not_found"
  | "shard_not_found"
  | "method_not_allowed"
  | "request_timeout"
  | "not_started"
  | "ended"
  | "stopped"
  | "deleted"
  | "channel_closed"
  | "order_returned"
  | "order_limit"
  | "pin_limit"
  | "unpaid_limit"
  | "ip_limit"
  | "sold_out"
  | "order_confirmed"
  | "ambiguous_order"
  | "promotion_exists"
  | "open_orders"
  | "insufficient_remaining"
  | "version_conflict"
  | "already_started"
  | "orders_moved"
  | "cluster_refused"
  | "recovery_refused"
  | "snapshot_refused"
  | "other_history"
  | "flows_forgotten"
  | "order_mismatch"
  | "rate_limited"
  | "overloaded"
  | "memory_full"
  | "disk_full"
  | "internal"
  | "unavailable"
  | "not_ready"
  | "recovery_interrupted"
  | "outcome_unknown"
  | "tls_required"
  | "unauthorised"
  | "forbidden"
  | "foreign_page"
  | "proxied_request"
  | "file_empty"
  | "file_of_other_kind"
  | "file_damaged"
  | "file_too_large"
  | "headings_missing"
  | "heading_twice"
  | "time_zone_needed"
  | "sheet_needed"
  | "mapping_needed"
  | "waiting_list_full"
  | "draw_pending"
  | "key_limit"
  | "order_waiting"
  | "pools_fixed"
  | "promotion_in_use"
  | "price_changed"
  | "stale_revision"
  | "not_held"
  | "sku_mismatch"
>;

/** The order id is the idempotency key: a retry with the same id and content reserves no further units. */
export interface GrabRequest {
  order_id: string;
  pin: string;
  /** The buyer's IPv4 or IPv6 address. qiang trusts the value that the client sends. */
  ip: string;
  channel: Channel;
  /**
   * All items are granted, or none. Items for the same promotion are summed first. The list may be empty only
   * with `replace`.
   */
  items: readonly { promotion_id: string; quantity: number }[];
  /**
   * Up to four keys of the buyer, such as a card or a device, for `limits.per_key`. Only salted hashes are
   * stored.
   */
  keys?: Readonly<Record<string, string>>;
  /**
   * With `replace`: a number that increases with each call for this order, such as the time in microseconds. A
   * lower or repeated revision changes nothing.
   */
  revision?: number;
}

export interface Units {
  promotion_id: string;
  quantity: number;
  /**
   * With `replace`, or in a confirm: what the buyer was shown for all units of this item, in minor units. Needs
   * `currency`.
   */
  total_cents?: number;
  /** The ISO 4217 code of `total_cents`. */
  currency?: string;
  /**
   * The SKUs of the item's units. A grab is refused with `sku_mismatch` unless the promotion has each of them.
   * A settle or a confirm ignores them.
   */
  sku_ids?: readonly string[];
}

export interface Cancel {
  reason: CancelReason;
  /** Cancel the order even if it is paid. Defaults to false. */
  refund?: boolean;
  /** The order's promotions. They allow cancelling an order whose grab has not arrived yet. */
  promotion_ids?: readonly string[];
  /**
   * Whether the order's units go back on sale. Defaults to true. Set it to false only if the whole sale has
   * more units than the warehouse, and never in a checkout.
   */
  restock?: boolean;
  /** The items of a cart whose units do not go back on sale. All other items are restocked. */
  missing?: readonly string[];
}

/** The desired state of the order. Omitted fields are unchanged. */
export interface OrderChange {
  /**
   * The quantities that the order keeps, with each promotion listed at most once. The other units of these
   * items are returned. A waiting order shrinks, and keeps its position.
   */
  items?: readonly { promotion_id: string; quantity: number }[];
  /**
   * Target quantities that may be larger or new. They are decided together with `items`, and name other
   * promotions.
   */
  take?: readonly { promotion_id: string; quantity: number }[];
  /** The buyer's keys, if a promotion in `take` limits a key that the order lacks. */
  keys?: Readonly<Record<string, string>>;
  /** Return units even if the order is paid. Defaults to false. */
  refund?: boolean;
  /** Whether returned units go back on sale. Defaults to true. If false, they are subtracted from `added`. */
  restock?: boolean;
  /** The new payment deadline, at most 30 days after the grab. It has no effect on a paid order. */
  pay_by?: string | Date;
  /** The new buyer account. The limits of that account apply. */
  pin?: string;
  /**
   * Swaps the units of a paid order one for one: the units in `take` get the prices of the released units.
   * Their promotion may have reached its end time. Nothing is refunded, so `refund` is not needed. Defaults to
   * false.
   */
  keep_price?: boolean;
  /** Moves a waiting order to the front of its list. It has no effect on an order that holds its units. */
  position?: number;
}

/** The settings of a promotion that can be changed. */
export interface PromotionTerms {
  /** At most 512 bytes. */
  title?: string;
  starts_at?: string | Date | null;
  ends_at?: string | Date | null;
  limits?: Limits;
  rate?: Rate | null;
  /** How long an unpaid order is held. Defaults to 1,200,000. */
  payment_timeout_ms?: number;
  /** Defaults to the built-in channels and those that are declared at present. */
  channels?: readonly Channel[];
  price?: Price | null;
  waiting_list?: WaitingList | null;
  /** Needs `waiting_list`. */
  draw?: { at: string | Date };
  /** Promotions without pools, whose stock and limits this one shares. */
  pools?: readonly string[] | null;
}

export interface NewPromotion extends PromotionTerms {
  promotion_id: string;
  /** Units offered. */
  quantity: number;
  /** A category for the shop's own use, which the engine ignores. Defaults to 0. */
  kind?: number;
  sku_ids?: readonly string[];
}

/** An absent or null value means no limit. */
export interface Limits {
  /** Maximum units per order. */
  per_order?: number | null;
  /** Maximum units across all held and confirmed orders of one pin (buyer account). */
  per_pin?: number | null;
  /** Maximum units across all held and confirmed orders from one IP address. */
  per_ip?: number | null;
  /** A pin with this many orders that expired unpaid gets no further orders. */
  unpaid_per_pin?: number | null;
  /**
   * IPv6 addresses that share a prefix of this length count as one ip. It is set to 64, a household's network,
   * when the promotion gets `limits.per_ip` or `rate.per_ip` without it. If it is absent, each address counts
   * separately.
   */
  ipv6_prefix?: number | null;
  /** Maximum units for each value of a key, for up to four keys. A grab must carry every limited key. */
  per_key?: Record<string, number> | null;
  /**
   * If set, the limits per pin, ip and key count only the grants of this last period. If an order gets another
   * value for a key, that value's period is counted back from the order's grant.
   */
  period_ms?: number | null;
  /** Whether a buyer's own cancel of an unpaid order counts towards `unpaid_per_pin`. */
  unpaid_counts_cancels?: boolean | null;
  /**
   * Whether waiting orders count towards these limits. Defaults to true, and is shown only if false. If false,
   * the limits are checked again when an order is served, and an account can have one order on each list.
   */
  count_waiting?: boolean | null;
}

/**
 * Rate limit: the number of grab attempts allowed per window. At least one of `attempts`, `per_pin` and
 * `per_ip` is needed.
 */
export interface Rate {
  window_ms: number;
  attempts?: number;
  /** Attempts of one pin. Its refusals do not count in `attempts`. */
  per_pin?: number;
  /** Attempts from one IP address. Its refusals do not count in `attempts`. */
  per_ip?: number;
}

export interface WaitingList {
  /** The most waiting orders. */
  max: number;
  /**
   * Whether free units are kept for the first order until there are enough for it. Defaults to false, and is
   * shown only if true. Orders that exceed a pool's total quantity are skipped. After eight such orders of
   * decreasing size, the list may keep up to the eighth one's quantity, so a grab may get `sold_out` although
   * the pool has spare units.
   */
  strict?: boolean | null;
  /**
   * The payment timeout of a served order, in place of the promotion's. If it is set, a served order that stays
   * unpaid does not count towards `unpaid_per_pin`.
   */
  payment_timeout_ms?: number | null;
}

/** Units that an exchange added to an item, at the price of that time. */
export interface AddedUnits {
  quantity: number;
  price_cents?: number;
  currency?: string;
  at: string;
}

export interface Item {
  promotion_id: string;
  quantity: number;
  /** What one unit cost when it was granted, in minor units. Absent if the promotion had no price. */
  price_cents?: number;
  /** ISO 4217 code. */
  currency?: string;
  /** The units that exchanges added, which `quantity` includes. */
  added?: AddedUnits[];
  /** What was refunded for this item, in its currency. Only the priced items of an order have it. */
  refunded_cents?: number;
  /** The pools that the item takes its units from. Absent if there are none. */
  pools?: string[];
}

/** All that an order got back for a promotion in one currency, in minor units. */
export interface Refund {
  promotion_id: string;
  /** ISO 4217 code. */
  currency: string;
  refunded_cents: number;
}

/**
 * An order that was cancelled before its grab arrived has no buyer and no items. After an erasure, `pin` and
 * `ip` are null.
 */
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
  reason: CancelReason | "expired" | "not_served" | null;
  /** The place on the waiting list, from 1. Null before a draw, and once the order has left the list. */
  position?: number | null;
  /** Only if the order joined a waiting list: whether it entered the draw. */
  draw_entry?: boolean;
  /** Only if the order joined a waiting list: whether it was granted its units. */
  served?: boolean;
  /** The time of payment. It stays after a refund. */
  confirmed_at?: string | null;
  /** All refunds, including those of items that are no longer listed. Absent if there are none. */
  refunds?: Refund[];
  /** The items whose units the order's cancel took off sale. Absent if there are none. */
  missing?: string[];
  /** Only if the order joined a waiting list: when it did. Null once it is served. */
  joined_at?: string | null;
  /** The highest revision that a grab with `replace` was granted. Absent if there was none. */
  revision?: number;
  /** Present with `revision`. True if the order has expired or was emptied, and can be held again. */
  reusable?: boolean;
}

/** An error, in the format of RFC 9457. */
export interface Problem {
  status: number;
  /** A stable, machine-readable error code. */
  code: string;
  /** A human-readable explanation. */
  detail: string;
  /** The path of the invalid field or parameter, such as `items[0].quantity`. */
  field?: string;
  /** The promotion that caused the refusal. */
  promotion_id?: string;
  /** The promotion's remaining stock. */
  remaining?: number;
  /** The existing order. */
  order?: Order;
  /**
   * Some of the orders that count towards the limit, or that prevent an erasure. For `ip_limit`, only admins
   * get this list.
   */
  orders?: string[];
  /** The current version. */
  version?: number;
  /** The cursor after which the retained flows start. */
  oldest?: string;
  /** The id of the current change feed. */
  history?: string;
  /** The name of the key that is missing or has reached its limit. */
  key?: string;
  /** How long to wait before a retry. Unlike `Retry-After`, it is also in the results of a batch. */
  retry_after_ms?: number;
  /** With `rate_limited`: present and true if the promotion is also sold out. Do not retry then. */
  sold_out?: boolean;
  /** With `price_changed`: what the line costs. Absent if it has no price in a single currency. */
  total_cents?: number;
  /** The ISO 4217 code of `total_cents`. */
  currency?: string;
  /** Names the request in the logs. */
  request_id?: string;
  /**
   * With `unavailable`: present if the cluster is healthy, but supports this request only after all its nodes
   * are upgraded.
   */
  required_protocol?: number;
  /** With `sku_mismatch`: the SKU that the promotion does not have. */
  sku_id?: string;
  /**
   * With `other_history`: the cluster was restored from the request's history, and names `shared_until` after
   * its take-over.
   */
  awaits_take_over?: boolean;
  /**
   * With `other_history` after a restore: the last cursor that names the same change in the request's history
   * and in the current one.
   */
  shared_until?: string;
  /**
   * With `shared_until`: the cursor at which the restored changes end. It is greater only if the restore kept a
   * part of the next log entry, whose changes have new cursors.
   */
  restored_until?: string;
}

/** Orders are ranked by ascending SHA-256 of the seed's bytes followed by the order id. */
export interface Draw {
  at: string;
  /** The SHA-256 of the seed's bytes, in hexadecimal. */
  commitment: string;
  /** 32 bytes in hexadecimal. Null until the draw has taken place. */
  seed: string | null;
}

/** In minor units of the currency. If both amounts are equal, the promotion has one price. */
export interface Price {
  original_cents: number;
  promotion_cents: number;
  /** ISO 4217. */
  currency: string;
}

/** Payments and refunds in one currency, in minor units. */
export interface Revenue {
  /** ISO 4217 code. */
  currency: string;
  /**
   * All payments, including those that were refunded later. An exchange moves a payment to the promotion of the
   * new units.
   */
  paid_cents: number;
  refunded_cents: number;
}

/** `original + added == remaining + held + confirmed` at all times. */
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
  /** The same as `original`. */
  quantity: number;
  /** Units added since creation. Negative if more were removed than added. */
  added: number;
  /** Units still available. */
  remaining: number;
  /** Units reserved by unpaid orders. */
  held: number;
  /** Units in paid orders. */
  confirmed: number;
  /** Total units granted. */
  granted: number;
  /** Total units returned. */
  returned: number;
  state: PromotionState;
  current_price_cents: number | null;
  /** Increases with every change to the terms, the quantity or the lifecycle. */
  version: number;
  created_at: string;
  waiting_list?: WaitingList;
  draw?: Draw;
  /** The promotions whose stock and limits this one shares. */
  pools?: string[];
  /** The smallest remainder of the promotion and its pools. */
  available?: number;
  /** Orders on the waiting list. Absent without a list. */
  waiting?: number;
  /** Units offered at creation. */
  original?: number;
  /** Attempts in the current rate-limit window. */
  attempts?: number;
  /**
   * Payments and refunds at the prices paid, for each currency. The units that members take from a pool bring
   * the pool no revenue.
   */
  revenue?: Revenue[];
  /** Whether `revenue` may lack payments from before an upgrade, or exceeds 2^63 - 1 cents. */
  revenue_incomplete?: boolean;
  price_state?: string;
  shard?: number;
  /** The quantity of the last import that corrected it. Absent otherwise. */
  imported_quantity?: number;
  /** Only in reads, and only while units are kept. */
  kept?: Kept;
  /**
   * Only in the response to a creation or a change: what is valid, but probably not meant. Later versions may
   * add codes to these: `price_above_original`, `price_near_zero`, `strict_without_per_order`, `key_added` and
   * `no_ipv6_prefix`.
   */
  warnings?: string[];
  /** Only in the response to a creation or a change: the pools that keep the promotion from selling, if any do. */
  pool_warnings?: PoolWarning[];
  /** When it was called off. Only while it is `ended`. */
  called_off_at?: string;
  /**
   * Whether a grab of one unit would be granted, as in its availability. A member of a pool lacks this field
   * until an upgrade is complete.
   */
  buyable?: boolean;
  /** The error code that such a grab would get. Null if `buyable`. */
  reason?: string | null;
  /** Every reason why nobody can buy, in the order in which a grab meets them. */
  obstacles?: Obstacle[];
}

export interface Availability {
  promotion_id: string;
  state: PromotionState;
  /** Units still available. */
  remaining: number;
  price_state: Open<"promotion" | "original">;
  current_price_cents: number | null;
  /** ISO 4217. */
  currency: string | null;
  starts_at: string | null;
  ends_at: string | null;
  /** When this body was created. */
  server_time: string;
  /** The smallest remainder of the promotion and its pools. */
  available?: number;
  /** Whether a grab of one unit would be granted, unless a purchase limit or a rate limit above 0 refuses it. */
  buyable?: boolean;
  /**
   * The error code that such a grab would get from the promotion or a pool: `not_started`, `ended`, `stopped`,
   * `deleted`, `channel_closed`, `draw_pending`, `sold_out`, `rate_limited` if the rate limit is 0, or
   * `promotion_not_found` if a pool was purged. In a stale response, and while the cluster waits for its
   * take-over, `unavailable` unless one of these applies. Null if `buyable`.
   */
  reason?: string | null;
  /** Whether a grab with `wait` can join the waiting list or enter the draw. */
  waiting_list_open?: boolean;
  /** The time of the draw, if the promotion has one. */
  draw_at?: string | null;
  /** Both amounts. Null if the promotion has no price, or if a caller without a token may not see it yet. */
  price?: Price | null;
  /** All units of the sale, sold or not. */
  total_quantity?: number;
  /**
   * The most units for one buyer: the lowest `per_pin` of the promotion and its pools. Null if there is no such
   * limit.
   */
  limit_per_pin?: number | null;
  /** True if the node has no leader, so the fields may be out of date. Only lists can be stale. */
  stale?: boolean;
  /** In a list, the requested SKUs under which the promotion was found. Absent from `/v1/availability`. */
  sku_ids?: string[];
}

/** Remaining units that no grab can take, because they are kept for waiting orders. */
export interface Kept {
  units: number;
  /** The oldest order for which they are kept. */
  order_id: string;
  /** The promotion on whose list that order waits. */
  promotion_id: string;
}

/** What one decision pays and refunds for a promotion, in minor units. */
export interface Amount {
  promotion_id: string;
  /** ISO 4217 code. */
  currency: string;
  paid_cents: number;
  /** What the buyer gets back. */
  refunded_cents: number;
  /**
   * Only for an exchange: the earlier payment that moves to this promotion, or away from it if negative. The
   * buyer neither pays nor gets it.
   */
  moved_cents?: number;
}

export interface CallOff {
  /** Also cancel paid orders. Defaults to false. */
  refund?: boolean;
}

export interface ChangeItem {
  promotion_id: string;
  /** The order's units. In `order.changed`, the units that it keeps. */
  quantity: number | null;
  /** In `order.returned` and `order.changed`: the units that this change released. */
  released?: number;
  /** In `order.changed`: the units that this exchange added. */
  taken?: number;
  /** The units that exchanges added, which `quantity` includes. */
  added?: AddedUnits[];
  /** The unit price at the time of the grant. */
  price_cents: number | null;
  currency: string | null;
}

export interface KeyHash {
  promotion_id: string;
  name: string;
  /** A salted hash of the value, in hexadecimal. */
  hash: string;
}

export interface PoolItem {
  /** The pool. */
  promotion_id: string;
  /** The items that take units from it. */
  members: string[];
  quantity: number | null;
  released?: number;
  taken?: number;
}

/** One decision. Its other fields depend on its type. A fact that an older version did not record is null. */
export interface Change {
  /** Increases in commit order, also when compared as a string. */
  cursor: string;
  /** Later versions may add types. */
  type: ChangeType;
  at: string;
  order_id?: string;
  promotion_id?: string;
  /** The buyer account after the change. Null if it was erased. */
  pin?: string | null;
  /** Why units were released, or why the promotion was closed. */
  reason?: string | null;
  /** Whether the order had been paid. `amounts` shows what the buyer gets back. */
  paid?: boolean;
  /** The payment deadline. In `order.changed`, null unless it changed. */
  pay_by?: string | null;
  /** The items of the whole order. */
  items?: ChangeItem[];
  /** Only if the order joined a waiting list: whether it entered the draw. */
  draw_entry?: boolean;
  /** Only if the order joined a waiting list: whether it was granted its units. */
  served?: boolean;
  /** The name of the token that made the change, if the audit trail records it, or if the change is recovered. */
  by?: string;
  /** In `buyer.erased`: up to 256 orders from which an account was removed. */
  order_ids?: string[];
  /** The erased orders that the account had handed over. They keep their current `pin`. */
  handed_over_ids?: string[];
  /** The erased orders that another account had grabbed. They keep their `granted_pin`. */
  received_ids?: string[];
  /** What the change adds to the revenue of promotions. Absent if it moves no money. */
  amounts?: Amount[];
  ip?: string | null;
  channel?: string | null;
  /** In `order.changed`: the previous buyer account, if the order was handed over. */
  previous_pin?: string | null;
  /** Whether all released units are on sale again. */
  restocked?: boolean | null;
  /** Only for a cancel without restocking: the items whose units were taken off sale. */
  missing?: string[];
  /** In `order.returned`: the cancel arrived before the grab, so no units were released. */
  before_grab?: boolean;
  quantity?: number;
  add_quantity?: number;
  stopped?: boolean;
  kind?: number;
  title?: string;
  sku_ids?: string[];
  starts_at?: string | null;
  ends_at?: string | null;
  limits?: Limits;
  rate?: Rate | null;
  payment_timeout_ms?: number;
  /** Marks a call-off, whether it closes the promotion or finds it closed. The releases of its orders follow. */
  call_off?: CallOff;
  /** Present and true if a new promotion has declared channels only because its request named no channels. */
  default_channels?: boolean;
  channels?: string[];
  price?: Price | null;
  waiting_list?: WaitingList;
  draw?: Draw;
  /** The quantity of the last import that corrected it. Absent otherwise. */
  imported_quantity?: number;
  /** The promotions whose stock and limits this one shares. */
  pools?: string[];
  /**
   * In `order.waiting`: 16 hexadecimal digits that increase with the time of arrival. All zeros for an order
   * that entered a draw.
   */
  ticket?: string;
  /** In `order.changed`: 1 if the change moved a waiting order to the front of its list. Otherwise absent. */
  position?: number;
  /** The units that the items take from pools. */
  pool_items?: PoolItem[];
  /**
   * The order's limited keys, when it is granted or joins a list. In `order.changed`, only the keys that were
   * added or got another value.
   */
  key_hashes?: KeyHash[];
  /** In `order.granted`: present and true if the order had expired or was emptied, and is held again. */
  again?: boolean;
  /** Present and true if a call-off refuses the late payments of all earlier orders, before or after `ends_at`. */
  after_end?: boolean;
  /**
   * Present and true if a new promotion has `limits.ipv6_prefix` only because its request set a limit per IP
   * address.
   */
  default_ipv6_prefix?: boolean;
  /**
   * Present and true if a recovery has repeated a change that the cluster had lost. The change may or may not
   * have been delivered before, so skip it if you have the same type for the same order. In `order.confirmed`,
   * `at` is then the time of the payment.
   */
  recovered?: boolean;
  [field: string]: unknown;
}

export interface AvailabilityList {
  /** Sorted by start time. Unknown ids and SKUs without a promotion add nothing. */
  promotions: Availability[];
  /** True if the node has no leader. The list may then be out of date, and nothing is buyable. */
  stale: boolean;
  /** When this body was created. */
  server_time: string;
}

/** A pool that keeps a promotion from selling. */
export interface PoolWarning {
  pool: string;
  /**
   * `stopped`, `ended` or `deleted`: the pool's state when the promotion starts, or now if it has started.
   * `not_started`: the promotion ends before the pool starts. Later versions may add codes.
   */
  code: string;
}

/** A reason why nobody can buy from a promotion. */
export interface Obstacle {
  /**
   * The error code that a grab gets for this reason. `rate_limited` means a rate limit of 0, and
   * `promotion_not_found` a purged pool. Later versions may add codes.
   */
  code: string;
  /** The pool that causes it. Absent if no pool does. */
  pool?: string;
  /** The start for `not_started`, and the draw for `draw_pending`. */
  until?: string;
  /** Only with `sold_out`, and only if units remain that are all kept for waiting orders. */
  kept?: boolean;
}
