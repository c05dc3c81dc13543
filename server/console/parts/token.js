// Asks for a bearer token when a node wants one. It is kept until the tab is closed.

import { forgetPermissions } from "../base/access.js";
import { useToken } from "../base/api.js";
import { t } from "../texts/language.js";
import { openDialog } from "./dialog.js";

/** Whoever closes the dialog is not asked again, but can ask for it. */
let declined = false;

/** @type {HTMLDialogElement | undefined} */
let dialog;

export function askForToken({ again = false } = {}) {
  if (dialog?.open || (declined && !again)) return;
  declined = true;
  dialog = openDialog({
    title: t("token.title"),
    about: [t("token.about")],
    fields: [{ name: "token", label: t("token.label"), type: "password", required: true, pattern: "[!-~]+" }],
    action: t("token.action"),
    send: async ({ token }) => {
      useToken(token);
      forgetPermissions();
      declined = false;
    },
    done: () => t("token.done"),
  });
}
