// Whatever changes something is asked for in a dialog, and done from there: it names what will
// happen, asks once more about what looks like a mistake, and shows a refusal beside the fields.
//
// Invariant: nothing is sent twice by accident. Where it is unknown whether something was done, the
// dialog sends no more. A dialog with a subject reads it again before it acts, and does only what
// it has shown.

import { Problem } from "../base/api.js";
import { element, show, valuesOf } from "../base/dom.js";
import { t } from "../texts/language.js";
import { checkTimes, drawField } from "./fields.js";
import { withPlainNumbers } from "./numbers.js";
import { button, list, paragraph } from "./parts.js";
import { explain, pathOf } from "./refusal.js";

/**
 * @template Answer, State
 * @param {object} asked
 * @param {string} asked.title
 * @param {Subject<State>} [asked.subject]
 * @param {Child[] | ((shown: State, values: Values) => Child[])} [asked.about] Texts become paragraphs. A function is
 *   called again whenever the subject or a field changes.
 * @param {Remark | false} [asked.remark]
 * @param {(Field | Fieldset)[]} [asked.fields]
 * @param {(values: Values) => Maybe<string | false>} [asked.preview] The result of the fields, above the buttons.
 * @param {string | false | ((values: Values) => string)} asked.action Without one there is nothing to do but to read.
 * @param {boolean} [asked.danger]
 * @param {boolean} [asked.isGlobal] It belongs to no page, so it stays open when the address changes.
 * @param {(values: Values, current: State) => Question[] | Promise<Question[]>} [asked.doubts]
 * @param {(values: Values, tell: (progress: string) => void, state: { shown: State, current: State }) =>
 *   Promise<Answer>} asked.send
 * @param {(answer: Answer) => string} asked.done
 * @param {() => Maybe<string | false>} [asked.ifDone] The next step if a request without a response took effect.
 */
export function openDialog({
  title,
  subject,
  about = [],
  remark,
  fields = [],
  preview,
  action,
  danger,
  isGlobal,
  doubts,
  send,
  done,
  ifDone,
}) {
  const all = fields.flatMap((field) => ("name" in field ? field : field.fields));
  const name = element("div", { class: "about" });
  const description = element("div", { class: "about" }, Array.isArray(about) && paragraphs(about));
  const result = element("p", { class: "preview" });
  const question = element("div", { role: "alert" });
  const outcome = element("div", { role: "alert" });
  const submit = element("button", { class: danger ? "danger" : "main" }, typeof action === "string" && action);
  const close = button(t("dialog.close"), () => dialog.close());

  let shown = /** @type {State} */ (subject?.shown);
  let hasChanged = false;

  function describe() {
    const values = valuesOf(form);
    if (shown) show(name, subject?.name?.(shown));
    if (typeof about === "function" && shown) show(description, paragraphs(about(shown, values)));
    show(result, preview?.(values));
    if (typeof action === "function") show(submit, action(values));
  }

  /** @param {Subject<State>} subject */
  async function readFirst(subject) {
    submit.disabled = true;
    show(description, paragraph("note", t("frame.loading")));

    try {
      shown = await subject.read();
      submit.disabled = false;
      describe();
    } catch (thrown) {
      const problem = Problem.of(thrown);
      const mayPass = problem.isSilence || problem.status === 429 || problem.status >= 500;
      const retry = mayPass && button(t("dialog.try_again"), () => readFirst(subject));
      show(description, element("div", { class: "notice trouble", role: "alert" }, explain(problem), retry));
    }
  }

  /**
   * If the essence of the subject has changed, shows it as it is now, and withdraws any confirmation.
   * @type {(subject: Subject<State>, values: Values) => Promise<State>}
   */
  async function readAgain({ read, essence }, values) {
    const current = await read(shown);
    const [before, after] = [shown, current].map((state) => JSON.stringify(essence(state, values)));

    if (before !== after) {
      shown = current;
      hasChanged = true;
      describe();
      show(question);
    }
    return current;
  }

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    show(outcome);
    submit.disabled = close.disabled = true;
    let isSent = false;

    try {
      const typed = valuesOf(form);
      const values = withPlainNumbers(all, typed);
      checkTimes(all, values);
      const current = subject ? await readAgain(subject, values) : shown;
      const open = [...(hasChanged ? [t("dialog.changed")] : []), ...((await doubts?.(values, current)) ?? [])];
      show(question, open.length > 0 && askWhetherMeant(open));

      // The fields may have been edited, or the dialog closed, while the node checked them.
      const latest = valuesOf(form);
      const isEdited = Object.keys(typed).some((key) => key !== "meant" && latest[key] !== typed[key]);
      if (values.meant && latest.meant === "") show(outcome, paragraph("note", t("dialog.other_warnings")));
      if (!dialog.open || isEdited || (open.length > 0 && !(values.meant && latest.meant))) {
        submit.disabled = close.disabled = false;
        return focus(form, "meant");
      }

      isSent = true;
      const answer = await send(values, (progress) => show(outcome, paragraph("note", progress)), { shown, current });
      dialog.close();
      dispatchEvent(new CustomEvent("done", { detail: done(answer) }));
    } catch (thrown) {
      const problem = Problem.of(thrown);
      if (isSent || dialog.open) showRefusal(problem, isSent && problem.mayBeDone);
    }
  }

  /** @type {(problem: Problem, mayBeDone: boolean) => void} */
  function showRefusal(problem, mayBeDone) {
    close.disabled = false;
    submit.disabled = mayBeDone;
    // Back closes it while it sends, and so does a second Esc in some browsers.
    if (!dialog.open) present(dialog);

    const wrong = fieldOf(problem, all);
    const advice = mayBeDone && paragraphs([t("dialog.may_be_done"), ifDone?.()]);
    show(outcome, element("div", { class: "notice trouble" }, explain(problem, wrong?.label), advice));
    // The warnings were about a request that had not been sent yet.
    if (mayBeDone) show(question);
    if (wrong) focus(form, wrong.name);
    if (problem.isAboutToken) dispatchEvent(new Event("token"));
  }

  function oninput() {
    // What was said to be meant was said of other values.
    show(question);
    describe();
  }

  const buttons = element("div", { class: "actions" }, close, action !== false && submit);
  const form = element(
    "form",
    { onsubmit },
    element("h2", {}, title),
    name,
    description,
    element("div", { class: "fields", oninput }, fields.map(drawField)),
    element("footer", {}, result, question, outcome, buttons),
  );

  form.addEventListener("invalid", ({ target }) => unfold(target), { capture: true });
  const dialog = element("dialog", { "aria-label": title, "data-global": isGlobal }, form);
  // What became of a change is told here: until then it stays.
  dialog.addEventListener("cancel", (event) => close.disabled && event.preventDefault());

  describe();
  if (remark) buttons.after(drawRemark(remark, dialog));
  if (subject && !subject.shown) void readFirst(subject);
  present(dialog);
  return dialog;
}

/**
 * Shows what somebody has to do next. Unlike the message of a finished action, it stays until it is closed.
 * @type {(title: string, ...about: Child[]) => void}
 */
export function openReminder(title, ...about) {
  openDialog({ title, about, action: false, send: async () => {}, done: () => "" });
}

/** @type {(remark: Remark, dialog: HTMLDialogElement) => Node} */
function drawRemark({ pending, failed, read }, dialog) {
  const reading = new AbortController();
  dialog.addEventListener("close", () => reading.abort());

  const place = element("div", { class: "remark", role: "status" }, paragraph("note", pending));
  read(reading.signal).then(
    (texts) => show(place, paragraphs(texts)),
    () => show(place, paragraph("notice warning", failed)),
  );
  return place;
}

/** Closes the dialogs of the page that the user has left. */
export function closeDialogs() {
  for (const dialog of document.querySelectorAll(/** @type {"dialog"} */ ("dialog:not([data-global])"))) dialog.close();
}

/** @param {Child[]} texts */
const paragraphs = (texts) => texts.map((text) => (text && typeof text === "string" ? paragraph(null, text) : text));

/**
 * The field that a refusal is about. One field may hold a whole object, such as `limits.per_key` for
 * `limits.per_key.card`, or a part of one, such as `draw.at` for `draw`.
 * @type {(problem: Problem, fields: Field[]) => Field | undefined}
 */
function fieldOf(problem, fields) {
  const path = pathOf(problem);
  return (
    fields.find(({ name }) => name === path) ??
    fields.find(({ name }) => path.startsWith(`${name}.`) || name.startsWith(`${path}.`))
  );
}

/** @param {HTMLDialogElement} dialog */
function present(dialog) {
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
}

/**
 * A box to tick, because a second press of the button may be a double click. Other warnings clear
 * it. The numbers of a plain text are ignored, because a count of orders changes by itself, so a
 * warning with an amount is an element.
 * @param {Question[]} questions
 */
function askWhetherMeant(questions) {
  const warnings = questions.filter((one) => typeof one === "string" || one instanceof Node);
  const fields = questions.flatMap((one) => (typeof one === "string" || one instanceof Node ? [] : one));
  const key = warnings.map((one) => (typeof one === "string" ? one.replace(/\d/g, "") : one.textContent)).join();

  return element(
    "div",
    { class: "notice warning", "data-key": key },
    list(warnings),
    fields.map(drawField),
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
