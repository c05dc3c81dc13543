// Orders as a list, and one of them: what became of it, and what can still be done.

import { may } from "../base/access.js";
import { api, Problem } from "../base/api.js";
import { element, valuesOf } from "../base/dom.js";
import { count, money } from "../base/format.js";
import { linkTo } from "../base/place.js";
import { dateOf, fromField } from "../base/time.js";
import { downloadButton } from "../parts/download.js";
import {
  badge,
  choice,
  facts,
  heading,
  IS_PHONE,
  link,
  moment,
  momentAndHowFar,
  numbers,
  pages,
  paragraph,
  ROWS,
  searchField,
  small,
  stateChoice,
  subheading,
  table,
} from "../parts/parts.js";
import { explain, objection } from "../parts/refusal.js";
import { auditTrail, itemsIn, loadAudit } from "../promotions/audit.js";
import { named } from "../promotions/cells.js";
import { t, textIfKnown } from "../texts/language.js";
import { actions, eraseButton } from "./actions.js";
import { amountOf, amountsText, byPrice, loadTitles, promotionsOf, statusOf, totalsBeforeRefunds } from "./cells.js";

/** Orders that are loaded at once to sort or filter them, where the node does not do that. */
const ROWS_REFINED = 1000;

/** The most requests for one page. It is loaded again every few seconds, which must not keep a node busy. */
const REQUESTS_MAX = 10;

/** The API has the one state `returned` for these. */
const CLOSED = ["expired", "cancelled", "refunded"];

const STATES = ["waiting", "held", "confirmed", "returned", ...CLOSED];

/** @param {Order} order */
const timeOf = ({ granted_at, joined_at, closed_at }) => granted_at ?? joined_at ?? closed_at ?? "";

/** @param {Order} order */
const centsOf = (order) => totalsBeforeRefunds(order)[0]?.[1] ?? 0;

/** @type {Partial<Record<string, (one: Order, other: Order) => number>>} */
const SORTS = {
  newest: (one, other) => timeOf(other).localeCompare(timeOf(one)),
  oldest: (one, other) => timeOf(one).localeCompare(timeOf(other)),
  amount: (one, other) => centsOf(other) - centsOf(one),
};

/**
 * The node lists the waiting orders of one promotion by position.
 * @param {Place} place
 */
const isWaitingList = ({ promotion, state }) => Boolean(promotion) && state === "waiting";

/**
 * Whether the node can sort the list. It finds unpaid orders faster by their deadlines.
 * @param {Place} place
 */
const isNewestOfAll = (place) =>
  (place.sort ?? "newest") === "newest" && !place.due && place.state !== "held" && !isWaitingList(place);

/** @type {(order: Order, place: Place) => boolean} */
function matches(order, { from, to, state = "" }) {
  const date = dateOf(timeOf(order));
  return (!from || date >= from) && (!to || date <= to) && (!CLOSED.includes(state) || hasStatus(order, state));
}

/**
 * An order that was refunded in part is still paid, so it has two statuses.
 * @type {(order: Order, status: string) => boolean}
 */
const hasStatus = (order, status) => statusOf(order) === status || (status === "refunded" && Boolean(order.refunds));

/** @param {Order} order */
const showsDeadline = (order) => ["held", "expired"].includes(statusOf(order));

export const needs = "read_order";

/** @param {Place} place */
export const title = ({ order }) => order ?? t("orders.title");

/**
 * An order id that old data has twice is told apart by a promotion of it.
 * @param {Place} place
 */
const among = ({ promotion }) => ({ promotion_id: promotion });

/**
 * The API's state that includes all orders with a status. A refunded order may be `confirmed` or `returned`.
 * @param {string} status
 */
function stateInApi(status) {
  if (status === "refunded") return undefined;
  return CLOSED.includes(status) ? "returned" : status;
}

/** @param {Place} place */
const filterOf = ({ promotion, pin, state = "" }) => ({ promotion_id: promotion, pin, state: stateInApi(state) });

/** @typedef {{ orders: Order[], next: Maybe<string>, isSortedHere: boolean }} Page */

/**
 * Follows `next` until the page is full. A response may be short, and few of its orders may match.
 * @type {(place: Place, signal: AbortSignal) => Promise<Page>}
 */
async function loadPage(place, signal) {
  const { from, to, state = "", sort = "newest" } = place;
  const isSortedByNode = isNewestOfAll(place);
  const nodeSort = isSortedByNode ? "newest" : "pay_by";
  const filter = { ...filterOf(place), pay_before: fromField(place.due), sort: nodeSort };
  const compare = isSortedByNode || isWaitingList(place) ? undefined : SORTS[sort];
  const isRefined = compare || from || to || CLOSED.includes(state);
  const full = compare ? ROWS_REFINED : ROWS;

  /** @type {Order[]} */
  const orders = [];
  /** @type {Maybe<string>} */
  let next = place.after;
  for (let requests = 0; requests < REQUESTS_MAX && orders.length < full; requests++) {
    const limit = isRefined ? ROWS_REFINED : ROWS - orders.length;
    /** @type {Schemas["Orders"]} */
    const part = await api.orders({ ...filter, after: next, limit }, signal);
    orders.push(...part.orders.filter((order) => matches(order, place)));
    const isPastDates = isSortedByNode && from && part.orders.some((order) => dateOf(timeOf(order)) < from);
    next = isPastDates ? null : part.next;
    if (!next) break;
  }

  return { orders: compare ? orders.sort(compare) : orders, next, isSortedHere: Boolean(compare) };
}

/**
 * The list, or the order, or the problem with what was asked for: that leaves room to ask again.
 * @param {Place} place
 * @param {AbortSignal} signal
 */
export async function load(place, signal) {
  const asked = place;
  try {
    if (place.order) {
      const order = await api.order(place.order, among(place), signal);
      const audit = may("read_order_audit") && (await loadAudit({ order_id: place.order }, order, place, signal));
      const ids = [...promotionsOf(order), ...itemsIn(audit ? audit.entries : [])];
      return { asked, order, audit, titles: await loadTitles(ids, signal) };
    }
    if (!may("find_orders")) return { asked };
    if (place.buyer) return { asked, problem: objection(t("orders.unknown_alias")) };
    const list = await loadPage(place, signal);
    return { asked, list, titles: await loadTitles(list.orders.flatMap(promotionsOf), signal) };
  } catch (thrown) {
    const problem = Problem.of(thrown);
    if (![400, 404, 409, 410].includes(problem.status)) throw problem;
    return { asked, problem };
  }
}

/**
 * The results of another search are not shown, because their buttons would act on what the form no longer names.
 * @type {(loaded: Loaded<typeof load>, place: Place) => Child}
 */
export const show = (loaded, place) =>
  loaded.asked === place
    ? results(loaded, place)
    : [heading(t("orders.title")), search(place, false), paragraph("empty", t("promotions.searching"))];

/** @type {typeof show} */
const results = ({ list, order, audit, titles = new Map(), problem }, place) => [
  heading(t("orders.title"), list && [downloadButton("orders", filterOf(place)), eraseButton(place.pin)]),
  search(place, problem?.code === "ambiguous_order"),
  list && notices(list, place),
  list && listed(list, titles, place),
  order && found(order, titles, place, audit && !audit.stale && !place.after ? audit.entries : undefined),
  audit && audit.entries.length > 0 && auditTrail(audit, place, { titles }),
  problem && explain(problem),
  list && endOfShown(place) < list.orders.length
    ? pages(place, place.after, endOfShown(place))
    : pages(place, list?.next),
];

/**
 * A sorted or filtered list loads more orders than fill a page. A phone shows them page by page.
 * @param {Place} place
 */
const endOfShown = ({ skip }) => (IS_PHONE ? (Number(skip) || 0) + ROWS : Infinity);

/** @type {(page: Page, place: Place) => Child} */
const notices = ({ orders, next, isSortedHere }, { after }) => [
  Boolean(next) && orders.length < ROWS && paragraph("notice", t("orders.unfinished")),
  Boolean(isSortedHere && (next || after)) && paragraph("notice", t("orders.partial", { count: orders.length })),
];

/** @type {(page: Page, titles: Map<string, string>, place: Place) => Child} */
function listed({ orders: loaded, next }, titles, place) {
  const orders = loaded.slice(Number(place.skip) || 0, endOfShown(place));
  if (orders.length === 0)
    return !next && paragraph("empty", t(place.after || place.skip ? "orders.no_more" : "orders.none"));
  if (isWaitingList(place)) return waitingList(orders, titles);

  const rows = orders.map((order) => ({
    key: order.order_id,
    cells: [
      link(order.order_id, "orders", { order: order.order_id }),
      [
        badge(statusOf(order)),
        order.reason && order.reason !== "expired" && small(reasonText(order)),
        order.refunds && small(t("word.named", { name: t("order.refunded"), text: refunded(order, titles) })),
        order.state === "waiting" && small(positionOf(order)),
      ],
      account(order),
      order.items.map(({ promotion_id: id, quantity }) => [
        element("span", {}, `${titles.get(id) || id} × ${count(quantity)}`),
        small(titles.get(id) && id),
      ]),
      amountsText(totalsBeforeRefunds(order)) || "–",
      moment(order.granted_at),
      showsDeadline(order) && moment(order.pay_by),
    ],
  }));

  const columns = [
    t("order.id"),
    t("word.state"),
    t("order.pin"),
    t("order.items"),
    numbers(t("order.amount")),
    t("order.granted"),
    t("order.pay_by"),
  ];
  return element("div", { class: "orders" }, table(t("orders.title"), columns, rows));
}

/** @type {(orders: Order[], titles: Map<string, string>) => Child} */
function waitingList(orders, titles) {
  const rows = orders.map((order) => ({
    key: order.order_id,
    cells: [
      link(order.order_id, "orders", { order: order.order_id }),
      order.position ? count(order.position) : t("order.in_draw"),
      account(order),
      count(order.items[0]?.quantity),
      order.joined_at ? momentAndHowFar(order.joined_at) : "–",
      element("div", { class: "actions" }, actions(order, { promotion_id: order.items[0]?.promotion_id }, titles)),
    ],
  }));
  const [position, quantity] = [t("order.rank"), t("field.quantity")].map(numbers);
  const columns = [t("order.id"), position, t("order.pin"), quantity, t("order.joined"), t("order.actions")];
  return table(t("order.waiting_list"), columns, rows);
}

/** @param {Order} order */
const account = ({ pin }) => element("span", { class: "account" }, pin ?? "–");

/**
 * A waiting order has no position before its draw.
 * @param {Order} order
 */
const positionOf = ({ position }) => (position ? t("order.position", { position }) : t("order.in_draw"));

/**
 * What an order got back for each promotion, including those that it no longer lists.
 * @type {(order: Order, titles: Map<string, string>) => string}
 */
const refunded = ({ refunds = [] }, titles) =>
  refunds
    .map(
      ({ promotion_id: id, refunded_cents, currency }) =>
        `${money(refunded_cents, currency)} (${titles.get(id) || id})`,
    )
    .join(", ");

/**
 * A call-off has the same reason as missing stock. Only the order's history tells them apart.
 * @param {Order} order
 */
const mayBeCalledOff = ({ reason, missing }) => reason === "stock" && !missing;

/** @type {(order: Order, history?: Schemas["AuditEntry"][]) => Maybe<string>} */
function reasonText(order, history) {
  if (!mayBeCalledOff(order)) return order.reason && t(`reason.${order.reason}`);
  if (!history) return t("reason.called_off_or_stock");

  const isCalledOff = history.some(
    ({ action, at }) => action === "promotion.called_off" && at >= (order.closed_at ?? ""),
  );
  return t(isCalledOff ? "reason.called_off" : "reason.stock");
}

/**
 * The form finds either one order or a list, and what the user has just entered decides which. A promotion
 * stays with an order ID only if two orders have that ID.
 * @type {(values: Values, place: Place, isAmbiguous: boolean) => Query}
 */
function searchOf({ order, ...filters }, place, isAmbiguous) {
  if (!order) return filters;
  if (order !== place.order) return { order };

  /** @type {Partial<Values>} */
  const before = { sort: "newest", ...place };
  const isEdited = Object.entries(filters).some(([name, value]) => value !== (before[name] ?? ""));
  return isEdited && !isAmbiguous && may("find_orders") ? filters : { order, promotion: filters.promotion };
}

/** @type {(place: Place, isAmbiguous: boolean) => Node} */
function search(place, isAmbiguous) {
  const { order, promotion, pin, state, due, from, to, sort = "newest" } = place;

  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = linkTo("orders", searchOf(valuesOf(event.currentTarget), place, isAmbiguous));
  };

  const sorts = { newest: t("sort.newest"), oldest: t("sort.oldest"), amount: t("sort.amount"), due: t("sort.due") };
  return element(
    "form",
    { class: "filters", role: "search", onsubmit },
    searchField("order", t("order.id"), order),
    searchField("promotion", t("field.promotion_id"), promotion),
    may("find_orders") && [
      searchField("pin", t("order.pin"), pin),
      stateChoice(STATES, state),
      choice("sort", t("sort.label"), sorts, sort),
      element("span", { class: "break" }),
      element("label", {}, t("orders.from"), element("input", { name: "from", type: "date", value: from })),
      element("label", {}, t("orders.to"), element("input", { name: "to", type: "date", value: to })),
      element("label", {}, t("orders.due"), element("input", { name: "due", type: "datetime-local", value: due })),
    ],
    element("button", { class: "main" }, t("orders.look_up")),
  );
}

/** @type {(order: Order, titles: Map<string, string>, place: Place, history?: Schemas["AuditEntry"][]) => Child} */
function found(order, titles, place, history) {
  const { order_id, state, pin, pay_by } = order;
  const rows = order.items.flatMap(byPrice).map(({ id, quantity, price_cents = 0, currency }) => ({
    cells: [
      named({ promotion_id: id, title: titles.get(id) ?? "" }),
      count(quantity),
      ...[price_cents, price_cents * quantity].map((cents) => (currency ? money(cents, currency) : "–")),
    ],
  }));
  const figures = [t("field.quantity"), t("order.price"), t("order.amount")].map(numbers);

  return [
    subheading([order_id, " ", badge(statusOf(order))], actions(order, among(place), titles)),
    facts([
      [t("order.pin"), pin && may("find_orders") ? link(pin, "orders", { pin }) : pin],
      [t("order.total"), amountsText(totalsBeforeRefunds(order))],
      [t("order.ip"), order.ip],
      [t("order.channel"), order.channel && (textIfKnown(`channel.${order.channel}`) ?? order.channel)],
      [t("order.waiting_list"), state === "waiting" && positionOf(order)],
      [t("order.joined"), order.joined_at && moment(order.joined_at)],
      [t("order.granted"), order.granted_at && moment(order.granted_at)],
      [t("order.pay_by"), showsDeadline(order) && pay_by && momentAndHowFar(pay_by)],
      [t("order.confirmed_at"), order.confirmed_at && moment(order.confirmed_at)],
      [t("order.refunded"), order.refunds && refunded(order, titles)],
      [t("order.after_refunds"), order.refunds && state === "confirmed" && amountOf(order)],
      [t("order.closed"), state === "returned" && order.closed_at && moment(order.closed_at)],
      [t("order.reason"), reasonText(order, history)],
      [t("order.reusable"), order.reusable ? t("order.reusable_about") : null],
      [t("order.taken_off_sale"), order.missing?.map((id) => titles.get(id) || id).join(", ")],
    ]),
    rows.length > 0 && table(t("order.items"), [t("word.promotion"), ...figures], rows),
  ];
}
