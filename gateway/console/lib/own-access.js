// Asks before an administrator reduces their own access, which they may be unable to undo.

import { html, render } from "../vendor/htm-preact.js";
import { readSession } from "./api.js";
import { Confirm } from "./dialogs.js";

/**
 * @param {string} action
 * @returns {Promise<boolean>}
 */
function confirmed(action) {
  const host = document.body.appendChild(document.createElement("div"));
  return new Promise((resolve) => {
    const close = () => {
      resolve(false);
      render(null, host);
      host.remove();
    };
    render(
      html`<${Confirm} title="Change your own access?" action=${action} close=${close} work=${async () => resolve(true)}>
        <p>This applies to you, and takes effect immediately. If you lose access to this page, only another administrator can undo it.</p>
      <//>`,
      host,
    );
  });
}

/**
 * Makes a change that takes permissions away.
 *
 * @param {boolean} isOwn whether it applies to the signed-in user
 * @param {string} action the label of the button that confirms it
 * @param {() => Promise<unknown>} change
 */
export async function reduceAccess(isOwn, action, change) {
  if (isOwn && !(await confirmed(action))) return;
  try {
    await change();
  } finally {
    // The session lists the pages that the user may open.
    if (isOwn) await readSession();
  }
}
