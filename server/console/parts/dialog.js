// Whatever changes something is asked for in a dialog, and done from there: it names what will
// happen, asks once more about what looks like a mistake, and shows a refusal beside the fields.
//
// Invariant: nothing is sent twice by accident. Where it is unknown whether something was done, the
// dialog sends no more.

import { Problem } from "../base/api.js";
import { element, show, valuesOf } from "../base/dom.js";
import { t } from "../texts/language.js";
import { drawField } from "./fields.js";
import { withPlainNumbers } from "./numbers.js";
import { button, list, paragraph } from "./parts.js";
import { explain } from "./refusal.js";

/**
 * @template Answer
 * @param {object} asked
 * @param {string} asked.title
 * @param {Child[]} [asked.about] Texts become paragraphs.
 * @param {(Field | Fieldset)[]} [asked.fields]
 * @param {string | false} asked.action Without one there is nothing to do but to read.
 * @param {boolean} [asked.danger]
 * @param {(values: Values) => (string | Field)[] | Promise<(string | Field)[]>} [asked.doubts] Warnings that need a
 *   confirmation, and fields that are shown with them.
 * @param {(values: Values, tell: (progress: string) => void) => Promise<Answer>} asked.send
 * @param {(answer: Answer) => string} asked.done
 */
export function openDialog({ title, about = [], fields = [], action, danger, doubts, send, done }) {
  const all = fields.flatMap((field) => ("name" in field ? field : field.fields));
  const question = element("div", { role: "alert" });
  const outcome = element("div", { role: "alert" });
  const submit = element("button", { class: danger ? "danger" : "main" }, action);
  const close = button(t("dialog.close"), () => dialog.close());

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    show(outcome);
    submit.disabled = close.disabled = true;
    let isSent = false;

    try {
      const typed = valuesOf(form);
      const values = withPlainNumbers(all, typed);
      const open = (await doubts?.(values)) ?? [];
      show(question, open.length > 0 && askWhetherMeant(open));

      // The fields may have been edited, or the dialog closed, while the node checked them.
      const current = valuesOf(form);
      const isEdited = Object.keys(typed).some((name) => name !== "meant" && current[name] !== typed[name]);
      if (!dialog.open || isEdited || (open.length > 0 && !(values.meant && current.meant))) {
        submit.disabled = close.disabled = false;
        return focus(form, "meant");
      }

      isSent = true;
      const answer = await send(values, (progress) => show(outcome, paragraph("note", progress)));
      dialog.close();
      dispatchEvent(new CustomEvent("done", { detail: done(answer) }));
    } catch (thrown) {
      const problem = Problem.of(thrown);
      showRefusal(problem, isSent && problem.mayBeDone);
    }
  }

  /** @type {(problem: Problem, mayBeDone: boolean) => void} */
  function showRefusal(problem, mayBeDone) {
    close.disabled = false;
    submit.disabled = mayBeDone;
    // A second Esc closes it in some browsers all the same.
    if (!dialog.open) present(dialog);

    const path = problem.told.field?.split("[")[0];
    // One field may hold a whole object, such as `limits.per_key` for `limits.per_key.card`.
    const wrong = all.find(({ name }) => name === path) ?? all.find(({ name }) => path?.startsWith(`${name}.`));
    const texts = [explain(problem, wrong?.label), mayBeDone && paragraph(null, t("dialog.may_be_done"))];
    show(outcome, element("div", { class: "notice trouble" }, texts));
    if (wrong) focus(form, wrong.name);
    if (problem.isAboutToken) dispatchEvent(new Event("token"));
  }

  const form = element(
    "form",
    { onsubmit },
    element("h2", {}, title),
    about.map((text) => (typeof text === "string" ? paragraph(null, text) : text)),
    // What was said to be meant was said of other values.
    element("div", { class: "fields", oninput: () => show(question) }, fields.map(drawField)),
    element("footer", {}, question, outcome, element("div", { class: "actions" }, close, action && submit)),
  );

  form.addEventListener("invalid", ({ target }) => unfold(target), { capture: true });
  const dialog = element("dialog", { "aria-label": title }, form);
  // What became of a change is told here: until then it stays.
  dialog.addEventListener("cancel", (event) => close.disabled && event.preventDefault());

  present(dialog);
  return dialog;
}

/** @param {HTMLDialogElement} dialog */
function present(dialog) {
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
}

/**
 * A box to tick, because a second press of the button may be a double click. Other warnings clear
 * it, but numbers are ignored, because "5 min ago" changes by itself.
 * @param {(string | Field)[]} doubts
 */
function askWhetherMeant(doubts) {
  const warnings = doubts.filter((doubt) => typeof doubt === "string");
  return element(
    "div",
    { class: "notice warning", "data-key": warnings.join().replace(/\d/g, "") },
    list(warnings),
    doubts.filter((doubt) => typeof doubt !== "string").map(drawField),
    drawField({ name: "meant", label: t("dialog.meant"), type: "checkbox" }),
  );
}

/** @type {(form: HTMLFormElement, name: string) => void} */
function focus(form, name) {
  const input = form.elements.namedItem(name);
  unfold(input);
  if (!(input instanceof HTMLElement)) return;
  input.focus();
  // At the edge of a long form, the footer would cover the field.
  input.scrollIntoView({ block: "center" });
}

/** @param {unknown} input */
const unfold = (input) => input instanceof Element && input.closest("details")?.setAttribute("open", "");
