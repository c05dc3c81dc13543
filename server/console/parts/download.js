// Lists as files for a spreadsheet. A plain link would not show the node a token.

import { api } from "../base/api.js";
import { element } from "../base/dom.js";
import { dateOf, MINUTE_MS, now, ZONE } from "../base/time.js";
import { t } from "../texts/language.js";
import { openDialog } from "./dialog.js";
import { button, facts, stateName } from "./parts.js";

/** @typedef {{ promotion_id?: string, pin?: string, state?: string, search?: string, omit_deleted?: boolean }} Filter */

/** @type {(what: "promotions" | "orders", filter: Filter) => Node} */
export const downloadButton = (what, filter) => button(t("download.button"), () => download(what, filter));

/** @type {(what: "promotions" | "orders", filter: Filter) => void} */
function download(what, filter) {
  const { promotion_id, pin, state, search, omit_deleted } = filter;
  const name = `${[t(`${what}.title`), promotion_id, dateOf(now())].filter(Boolean).join(" ")}.csv`;

  openDialog({
    title: t("download.button"),
    about: [
      t(`download.${what}`),
      what === "promotions" && state !== "deleted" && t("download.importable"),
      facts([
        [t("field.promotion_id"), promotion_id],
        [t("order.pin"), pin],
        [t("download.search"), search],
        [t("word.state"), state ? stateName(state) : t(omit_deleted ? "promotions.not_deleted" : "word.all_states")],
        [t("word.zone"), ZONE],
      ]),
    ],
    action: t("download.action"),
    send: async (_, tell) => {
      tell(t("frame.loading"));
      save(name, await api[`${what}AsCsv`]({ ...filter, time_zone: ZONE, language: t("language.tag").slice(0, 2) }));
    },
    done: () => t("download.done", { name }),
  });
}

/** @type {(name: string, file: Blob) => void} */
export function save(name, file) {
  const href = URL.createObjectURL(file);
  element("a", { href, download: name }).click();
  // Nothing tells when the browser has taken it.
  setTimeout(() => URL.revokeObjectURL(href), MINUTE_MS);
}
