// The terms of a promotion as a form: of a new one, and what may change of one that is there.
//
// Invariant: a change has only the fields that were edited. See save.js.

import { api, Problem } from "../base/api.js";
import { valuesOf } from "../base/dom.js";
import { isIsoCurrency, money, namesIn, toAmount } from "../base/format.js";
import { linkTo } from "../base/place.js";
import { DAY_MS, dateOf, fromField, MINUTE_MS, now, toField } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { timeField } from "../parts/fields.js";
import { centsIn } from "../parts/numbers.js";
import { callerRateFields, promotionRateOf, rateFields, stopsSales } from "../parts/rate.js";
import { mistake, objection, refusalText } from "../parts/refusal.js";
import { t } from "../texts/language.js";
import { questionsAboutChanges, questionsAboutNew, withWarnings } from "./doubts.js";
import { fairFields, fairTermsOf, questionsAboutPoolDraws } from "./fair.js";
import { mayMove } from "./find.js";
import { BASIC_LIMITS, limitFields, limitsOf } from "./limits.js";
import { lacksSku, lastCurrency, questionAboutSku, remember } from "./remembered.js";
import { createAll, findNew, isRepeated, questionsAboutSlots, repeated, repeatFields } from "./repeat.js";
import { asInForm, mergePatch, rebase } from "./save.js";
import { followStart, scheduleText } from "./schedule.js";
import { nameOf } from "./subject.js";

const CHANNELS = /** @type {const} */ (["app", "wechat", "qq", "web"]);

/** @type {Terms} */
const SUGGESTED = { limits: { ipv6_prefix: 64 } };

const UNITS = /** @type {const} */ ({ number: "whole", max: 2 ** 31 });
const MINUTES = /** @type {const} */ ({ number: "decimal", max: (30 * DAY_MS) / MINUTE_MS, required: true });

/** @param {Editable} [model] The promotion that it is a copy of. */
export function createPromotion(model) {
  /** @type {Terms} */
  const terms = model ? asInForm(model) : SUGGESTED;
  /** @param {Values} values */
  const promotionOf = (values) => ({
    promotion_id: values.promotion_id,
    quantity: Number(values.quantity),
    sku_ids: editedSkus(terms, values) ?? terms.sku_ids,
    kind: Number(values.kind),
    ...checkDraw(checkEnd(termsOf(values, terms))),
    ...(values.pools === terms.pools?.join(", ") && { pools: terms.pools }),
    // By default, a promotion also gets the declared channels, which not every role may read.
    ...(!model && String(channelsOf(values)) === String(CHANNELS) && { channels: undefined }),
  });

  const dialog = openDialog({
    title: model ? t("duplicate.title", { id: model.promotion_id }) : t("create.button"),
    fields: [
      { name: "promotion_id", label: t("field.promotion_id"), required: true, maxlength: 128 },
      titleField(terms),
      {
        name: "quantity",
        label: t("field.quantity"),
        value: terms.quantity,
        required: true,
        hint: t("hint.set_aside"),
        ...UNITS,
      },
      skuField(terms),
      startField(terms),
      endField(terms),
      ...(model ? [repeatFields()] : []),
      ...laterFields(terms, {
        name: "kind",
        label: t("field.kind"),
        number: "whole",
        value: terms.kind,
        hint: t("hint.kind"),
      }),
      fairFields(terms),
    ],
    // Only the node can work out the slots of a repeat, so a question shows their times.
    preview: (values) => !isRepeated(values) && scheduleText(timesOf(values)),
    action: t("create.action"),
    doubts: async (values) => {
      const promotion = promotionOf(values);
      const aboutSales = await (isRepeated(values)
        ? questionsAboutRepeat(promotion, values).catch(blamePools(promotion))
        : questionsAboutNew([promotion]));
      const aboutSku = lacksSku(promotion) ? questionAboutSku() : spacedSkus(terms, promotion);
      return [...aboutSales, ...(await questionsAboutPoolDraws(promotion)), ...zeroRate(promotion), ...aboutSku];
    },
    send: async (values) => {
      const promotion = promotionOf(values);
      const done = await (isRepeated(values) ? createRepeated(promotion, values) : createOne(promotion)).catch(
        blamePools(promotion),
      );
      remember(promotion, values);
      return done;
    },
    done: (text) => text,
  });

  if (model) followStart(dialog, model);
}

/**
 * The node refuses an unknown pool like any unknown promotion, without naming the field.
 * @type {(terms: Terms) => (thrown: unknown) => never}
 */
const blamePools =
  ({ pools }) =>
  (thrown) => {
    const problem = Problem.of(thrown);
    const isAboutPool = problem.code === "promotion_not_found" && pools?.includes(problem.told.promotion_id ?? "");
    throw isAboutPool ? mistake("pools", refusalText(problem)) : thrown;
  };

/** @param {NewPromotion} promotion */
async function createOne(promotion) {
  const created = await api.createPromotion(promotion);
  const id = created.promotion_id;
  // The node accepts the same terms again, also if staff have changed or closed the promotion since.
  if (created.status !== 201) throw mistake("promotion_id", t("create.exists", { id }));

  location.hash = linkTo("promotion", { id });
  return withWarnings(t("create.done", { id }), created);
}

/** @type {(promotion: NewPromotion, values: Values) => Promise<Question[]>} */
async function questionsAboutRepeat(promotion, values) {
  const { pools, slots, skipped } = await repeated(promotion, values);
  const added = await findNew([...pools, ...slots]);

  const newSlots = slots.filter((slot) => added.includes(slot));
  if (newSlots.length === 0) throw mistake("promotion_id", t("repeat.all_exist"));
  return [...questionsAboutSlots(newSlots, skipped), ...(await questionsAboutNew(slots, pools))];
}

/** @type {(promotion: NewPromotion, values: Values) => Promise<string>} */
async function createRepeated(promotion, values) {
  const { pools, slots } = await repeated(promotion, values);
  const created = await createAll([...pools, ...slots]);

  const count = slots.filter(({ promotion_id }) => created.has(promotion_id)).length;
  if (count === 0) throw mistake("promotion_id", t("repeat.all_exist"));

  location.hash = linkTo("day", { date: dateOf(slots[0].starts_at ?? now()) });
  return t(count < slots.length ? "repeat.some_existed" : "repeat.done", { count, existing: slots.length - count });
}

/**
 * Undefined if the field was not edited, because an existing SKU may contain a comma.
 * @type {(terms: Terms, values: Values) => string[] | undefined}
 */
function editedSkus(terms, { sku_ids: text }) {
  if (text === skuField(terms).value) return undefined;
  const skus = namesIn(text);
  // Pasted from a spreadsheet: 1.00012E+11.
  if (skus.some((sku) => /^\d(\.\d+)?e\+\d+$/i.test(sku))) throw mistake("sku_ids", t("cell.mangled_number"));
  return skus;
}

/**
 * A SKU may contain a space, but more often the space was meant to separate two.
 * @type {(before: Terms, after: Terms) => string[]}
 */
const spacedSkus = (before, { sku_ids = [] }) =>
  sku_ids
    .filter((sku) => /\s/.test(sku) && !before.sku_ids?.includes(sku))
    .map((sku) => t("question.spaced_sku", { sku }));

/**
 * The times that were entered. One that has no field, or is still the one that was `opened`, is undefined. A field
 * cannot tell which of two equal hours is meant when the clocks go back.
 * @type {(values: Values, opened?: Promotion) => Pick<Terms, "starts_at" | "ends_at">}
 */
function timesOf(values, opened) {
  const [starts_at, ends_at] = /** @type {const} */ (["starts_at", "ends_at"]).map((name) => {
    const isKept = values[name] === undefined || (opened && toField(values[name]) === toField(opened[name]));
    return isKept ? undefined : fromField(values[name]);
  });
  return { starts_at, ends_at };
}

/** @param {Editable} promotion */
export function changePromotion(promotion) {
  const id = promotion.promotion_id;
  /** @type {(values: Values) => Terms} */
  const changed = (values) => {
    const after = checkEnd(termsOf(values, promotion));
    const changes = { ...mergePatch(before, after), sku_ids: editedSkus(promotion, values) };
    // Null would also remove limits that the form does not show. The node drops a rate without any.
    if (before.rate && !after.rate) {
      const removed = mergePatch(before.rate, { window_ms: before.rate.window_ms });
      changes.rate = { window_ms: before.rate.window_ms, ...removed };
    }
    return checkDraw(changes);
  };

  const dialog = openDialog({
    title: t("change.title", { id }),
    about: [nameOf(promotion)],
    fields: [
      titleField(promotion),
      skuField(promotion),
      ...(mayMove(promotion) ? [startField(promotion)] : []),
      endField(promotion),
      ...laterFields(asInForm(promotion)),
      fairFields(promotion, promotion),
    ],
    preview: (values) => scheduleText(timesOf(values, promotion), promotion),
    action: t("word.save"),
    doubts: async (values) => {
      const edited = changed(values);
      if (Object.values(edited).every((value) => value === undefined)) throw objection(t("change.nothing"));

      const { current, changes } = await rebase(promotion, edited);
      const questions = await questionsAboutChanges([current], () => changes);
      const after = { ...current, ...changes, sku_ids: changes.sku_ids ?? current.sku_ids };
      const aboutSku = lacksSku(after) && !lacksSku(current) ? questionAboutSku() : spacedSkus(current, changes);
      const aboutDraws = changes.pools || "starts_at" in changes ? await questionsAboutPoolDraws(after) : [];
      const aboutBuyers = [...unlisted(current, changes), ...newKeys(current, changes), ...aboutDraws];
      return [...repriced(asInForm(current), changes), ...questions, ...zeroRate(changes), ...aboutBuyers, ...aboutSku];
    },
    send: async (values) => {
      const edited = changed(values);
      const { current, changes } = await rebase(promotion, edited);
      const saved = await api
        .changePromotion(id, {
          ...changes,
          draw: changes.draw ?? undefined,
          expected_version: current.version,
        })
        .catch(blamePools(changes));
      remember(edited, values);
      return saved;
    },
    done: (saved) => withWarnings(t("change.done", { id }), saved),
  });
  const before = termsOf(valuesOf(dialog.querySelector("form")), promotion);
  followStart(dialog, promotion);
}

/**
 * Refuses an end at which nothing would be sold.
 * @type {<T extends Terms>(terms: T) => T}
 */
export function checkEnd(terms) {
  const { starts_at, ends_at } = terms;
  if (ends_at && Date.parse(ends_at) <= now()) throw mistake("ends_at", t("mistake.past"));
  if (ends_at && starts_at && ends_at <= starts_at) throw mistake("ends_at", t("mistake.before_the_start"));
  return terms;
}

/**
 * Refuses a draw that would take place at once, before anybody else can enter it.
 * @type {<T extends Terms>(terms: T) => T}
 */
function checkDraw(terms) {
  if (terms.draw && Date.parse(terms.draw.at) <= now()) throw mistake("draw.at", t("mistake.past"));
  return terms;
}

/** @param {Terms} terms */
const zeroRate = (terms) => (stopsSales(terms) ? [t("question.rate_zero")] : []);

/** @type {(before: Promotion, changes: Terms) => string[]} */
const unlisted = ({ waiting }, { waiting_list }) =>
  waiting_list === null ? [t("question.list_removed", { waiting })] : [];

/** @type {(before: Promotion, changes: Terms) => string[]} */
function newKeys({ limits: before }, { limits }) {
  const isAdded = Object.entries(limits?.per_key ?? {}).some(([name, units]) => units && !before.per_key?.[name]);
  return isAdded ? [t("question.key_added")] : [];
}

/**
 * Each change of a price, from what to what. Units that are reserved meanwhile keep a mistyped price.
 * @type {(before: Terms, changes: Terms) => string[]}
 */
function repriced({ price: before }, { price: after }) {
  if (after === undefined) return [];

  /** @type {(textOf: (price: Schemas["NewPrice"]) => string | false) => { from: string, to: string }} */
  const changeOf = (textOf) => {
    const [from, to] = [before, after].map((price) => (price && textOf(price)) || t("question.no_price"));
    return { from, to };
  };
  const sale = changeOf((price) => money(price.promotion_cents, price.currency));
  const original = changeOf(
    ({ original_cents: cents, currency }) => typeof cents === "number" && money(cents, currency),
  );

  const questions = [];
  if (sale.from !== sale.to) {
    if (!before || !after || before.currency !== after.currency) questions.push(t("question.repriced", sale));
    else
      questions.push(t(after.promotion_cents > before.promotion_cents ? "question.raised" : "question.lowered", sale));
  }
  if (original.from !== original.to) questions.push(t("question.original_repriced", original));
  return questions;
}

/** @param {Terms} terms */
const titleField = ({ title }) => ({ name: "title", label: t("field.title"), value: title });

/** @param {Terms} terms */
const skuField = ({ sku_ids }) => ({
  name: "sku_ids",
  label: t("field.sku_ids"),
  value: sku_ids?.join(", ") ?? "",
  placeholder: t("hint.commas"),
});

/** @param {Terms} terms */
const startField = ({ starts_at }) => timeField("starts_at", t("terms.starts"), starts_at, t("hint.at_once"));

/** @param {Terms} terms */
const endField = ({ ends_at }) => timeField("ends_at", t("terms.ends"), ends_at, t("hint.never"));

/** @type {(terms: Terms, ...seldom: Field[]) => (Field | Fieldset)[]} */
function laterFields({ limits, rate, price, channels = CHANNELS, payment_timeout_ms = 20 * MINUTE_MS }, ...seldom) {
  /** @type {(name: "promotion_cents" | "original_cents", label: string) => Field} */
  const amount = (name, label) => ({
    name: `price.${name}`,
    label,
    value: typeof price?.[name] === "number" ? toAmount(price[name], price.currency) : null,
    number: "amount",
  });

  return [
    { legend: t("form.limits"), fields: limitFields(BASIC_LIMITS, limits) },
    {
      legend: t("form.price"),
      fields: [
        amount("promotion_cents", t("field.promotion_price")),
        amount("original_cents", t("field.original_price")),
        {
          name: "price.currency",
          label: t("field.currency"),
          value: price?.currency ?? lastCurrency(),
          maxlength: 3,
          hint: t("hint.currency"),
        },
      ],
    },
    {
      legend: t("field.channels"),
      fields: CHANNELS.map((name) => ({
        name,
        label: t(`channel.${name}`),
        type: "checkbox",
        checked: channels.includes(name),
      })),
    },
    {
      legend: t("form.more"),
      folded: true,
      fields: [
        {
          name: "payment_timeout_ms",
          label: t("terms.minutes_to_pay"),
          value: payment_timeout_ms / MINUTE_MS,
          ...MINUTES,
        },
        ...rateFields(rate, t("hint.rate")),
        ...callerRateFields(rate),
        ...limitFields(["ipv6_prefix"], limits),
        {
          name: "declared_channels",
          label: t("setting.channels"),
          value: channels.filter((name) => CHANNELS.every((known) => known !== name)).join(", "),
          placeholder: t("hint.commas"),
          hint: t("hint.declared_channels"),
        },
        ...seldom,
      ],
    },
  ];
}

/**
 * The terms as the API takes them. What is empty is null.
 * @param {Values} values
 * @param {Pick<Terms, "price">} opened The terms with which the form was filled in.
 */
function termsOf(values, opened) {
  const channels = channelsOf(values);
  if (channels.length === 0) throw mistake("channels", t("mistake.no_channel"));
  return {
    title: values.title,
    starts_at: fromField(values.starts_at),
    ends_at: fromField(values.ends_at),
    limits: limitsOf(values),
    rate: promotionRateOf(values),
    payment_timeout_ms: Math.round(Number(values.payment_timeout_ms) * MINUTE_MS),
    channels,
    price: priceOf(values, opened.price?.currency),
    ...fairTermsOf(values),
  };
}

/** @param {Values} values */
const channelsOf = (values) => [...CHANNELS.filter((name) => values[name]), ...namesIn(values.declared_channels)];

/**
 * @param {Values} values
 * @param {string | undefined} current The promotion's currency, which may be a shop's own code.
 */
function priceOf(values, current) {
  const names = ["price.promotion_cents", "price.original_cents"];
  if (names.every((name) => !values[name])) return null;
  const typed = values["price.currency"].toUpperCase();
  const currency = typed === current ? typed : typed.replace(/^RMB$/, "CNY");
  if (currency !== current && !isIsoCurrency(currency)) throw mistake("price.currency", t("mistake.currency"));
  if (!values[names[0]]) throw mistake(names[0], t("mistake.half_a_price"));
  // Without a usual price, the promotion has one price.
  const given = names.filter((name) => values[name]);
  const [promotion_cents, original_cents = null] = given.map((name) => centsIn(name, values[name], currency));
  return { promotion_cents, original_cents, currency };
}
