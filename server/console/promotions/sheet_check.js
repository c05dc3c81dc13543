// Previews a file again just before something is sent. The command has the same rule in `outdated.rs`.
//
// Invariant: an order between the previews is no difference, unless the import would act on it.

import { objection } from "../parts/refusal.js";
import { t } from "../texts/language.js";

/**
 * What the user decides on, by promotion. The live quantity is not among it, because for a current stock it falls with
 * every order.
 * @param {Preview} sheet
 */
function findingsOf({ rows, questions = [], plan }) {
  const findings = [
    ...rows.map(({ promotion_id, outcome, changes, live }) => ({
      id: promotion_id ?? "",
      finding: [outcome, changes, live?.added_by_hand],
    })),
    ...questions.map((question) => ({ id: question.sale.promotion_id, finding: question })),
    ...(plan?.leftovers ?? []).map(({ promotion_id, obstacle }) => ({ id: promotion_id, finding: !obstacle })),
  ];

  const byId = Map.groupBy(findings, ({ id }) => id);
  return new Map([...byId].map(([id, own]) => [id, JSON.stringify(own)]));
}

/** The preview that the page shows. */
export class ShownPreview {
  #findings;
  #previewAgain;
  #onOutdated;

  /**
   * @param {Preview} sheet
   * @param {() => Promise<Preview>} previewAgain Sends the same bytes with the same parameters.
   * @param {() => void} onOutdated
   */
  constructor(sheet, previewAgain, onOutdated) {
    this.#findings = findingsOf(sheet);
    this.#previewAgain = previewAgain;
    this.#onOutdated = onOutdated;
  }

  /**
   * A dialog's `doubts`, which it asks for before it sends anything. Throws if the preview is outdated.
   * @returns {Promise<Question[]>}
   */
  check = async () => {
    const [shown, current] = [this.#findings, findingsOf(await this.#previewAgain())];
    const id = [...shown.keys(), ...current.keys()].find((id) => shown.get(id) !== current.get(id));
    if (id === undefined) return [];

    this.#onOutdated();
    throw objection(t("sheet.outdated", { id }));
  };

  /** Call this after the user has changed the plan on this page, because that does not outdate the preview. */
  async acceptOwnChange() {
    this.#findings = findingsOf(await this.#previewAgain());
  }
}
