// Asks for a bearer token when a node wants one. It is kept until the user signs out or closes the tab.
//
// Invariant: a token is kept only after the node has accepted it.

import { forgetPermissions } from "../base/access.js";
import { api, forgetToken, Problem, useToken } from "../base/api.js";
import { forgetAccounts } from "../base/place.js";
import { t } from "../texts/language.js";
import { openDialog } from "./dialog.js";
import { mistake } from "./refusal.js";

/** Whoever closes the dialog is not asked again, but can ask for it. */
let declined = false;

/** @type {HTMLDialogElement | undefined} */
let dialog;

export function askForToken({ again = false } = {}) {
  if (dialog?.open || (declined && !again)) return;
  declined = true;

  let name = "";
  dialog = openDialog({
    title: t("token.title"),
    isGlobal: true,
    about: [t("token.about")],
    fields: [{ name: "token", label: t("token.label"), type: "password", required: true }],
    action: t("token.action"),
    // The check changes nothing, so it can be repeated if the node does not respond.
    doubts: async ({ token }) => {
      name = await nameOf(token);
      return [];
    },
    send: async ({ token }) => {
      useToken(token);
      forgetPermissions();
      declined = false;
    },
    done: () => t("token.done", { name }),
  });
}

/**
 * The name of a token. Throws if the node does not accept it.
 * @param {string} token
 */
async function nameOf(token) {
  const wrong = mistake("token", t("token.wrong"));
  // A header cannot carry other characters.
  if (!/^[!-~]+$/.test(token)) throw wrong;

  try {
    return (await api.otherToken(token)).name ?? t("audit.no_token");
  } catch (thrown) {
    throw Problem.of(thrown).status === 401 ? wrong : thrown;
  }
}

/** Loads the page again, so that nothing that the token has read stays on the screen or in memory. */
export function signOut() {
  forgetToken();
  forgetAccounts();
  history.replaceState(null, "", location.pathname);
  location.reload();
}
