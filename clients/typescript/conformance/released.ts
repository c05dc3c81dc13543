// Compiles only while these values, which have just the properties that the release required, are complete.

import type * as qiang from "../src/index.js";

const at = "2027-11-11T12:00:00.000Z";
const units = { promotion_id: "P", quantity: 1 };
const prices = { current_price_cents: null, starts_at: null, ends_at: null };

export const values = [
  { order_id: "o", pin: "a", ip: "::1", channel: "app", items: [units] } satisfies qiang.GrabRequest,
  { reason: "user" } satisfies qiang.Cancel,
  {} satisfies qiang.OrderChange & qiang.PromotionPatch & qiang.Limits,
  units satisfies qiang.NewPromotion & qiang.Item,
  { max: 1 } satisfies qiang.WaitingList,
  { window_ms: 1 } satisfies qiang.Rate,
  { at, commitment: "", seed: null } satisfies qiang.Draw,
  { original_cents: 2, promotion_cents: 1, currency: "CNY" } satisfies qiang.Price,
  { quantity: 1, at } satisfies qiang.AddedUnits,
  { status: 409, code: "a_newer_code", detail: "" } satisfies qiang.Refusal,
  { order_id: "o", replayed: false, pay_by: at, items: [{ ...units, remaining: 0 }] } satisfies qiang.Grant,
  { order_id: "o", position: null, replayed: false } satisfies qiang.Waiting,
  {
    cursor: "",
    type: "order.granted",
    at,
    items: [{ ...units, price_cents: null, currency: null }],
  } satisfies qiang.Change,
  {
    ...{ order_id: "o", state: "held", pin: null, ip: null, channel: null, items: [] },
    ...{ granted_at: null, pay_by: null, closed_at: null, reason: null },
  } satisfies qiang.Order,
  {
    ...{ promotion_id: "P", state: "active", remaining: 1, price_state: "original", currency: null, server_time: at },
    ...prices,
  } satisfies qiang.Availability,
  {
    ...{ kind: 0, title: "", sku_ids: [], limits: {}, rate: null, payment_timeout_ms: 1, channels: [], price: null },
    ...{ added: 0, remaining: 1, held: 0, confirmed: 0, granted: 0, returned: 0, state: "active", version: 1 },
    ...{ ...units, ...prices, created_at: at },
  } satisfies qiang.Promotion,
];

// A program may read its own options, so their types cannot widen.
export const tokenOf = (options: qiang.ClientOptions): string | undefined => options.token;
