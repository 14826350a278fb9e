// Webhooks (notification targets) and their delivery status.

import { html } from "../vendor/htm-preact.js";
import { Checkbox, TextField } from "../lib/fields.js";
import { counted, elapsed, exactTime, number } from "../lib/format.js";
import { RemotesPage } from "../lib/remotes.js";
import { Tag } from "../lib/ui.js";

/** @type {import("../lib/remotes.js").RemoteType} */
const WEBHOOKS = {
  kind: "targets",
  title: "Webhooks",
  about: "The endpoints that buckets can send event notifications to.",
  icon: "bell",
  tested: "accepted the test event",
  describe: ({ url, token, rules, blocked_rules: blocked, waiting_since: since, error, gaps, last_gap: lastGap }) => [
    ["Status", html`<${Tag} text=${error ? "Failing" : since ? "Delivering" : "No pending events"} kind=${error ? "bad" : ""} />`],
    ["Lag", since && elapsed(since)],
    ["Error", error],
    ["Lost events", lastGap && `${counted(gaps, "time")}, most recently on ${exactTime(lastGap)}`],
    ["URL", url],
    ["Auth token", token ? "Set" : "None"],
    ["Bucket rules", `${number(rules)}${blocked > 0 ? ` (${number(blocked)} blocked by the tenant restriction)` : ""}`],
  ],
  form: (webhook) =>
    html`<${TextField} label="URL" name="url" type="url" value=${webhook?.url} placeholder="https://example.org/events" required />
      <${TextField} label="Auth token" name="token" type="password" autocomplete="new-password" hint=${webhook?.token ? "The stored token cannot be read. Enter it again." : "Optional. Sent as a bearer token."} />
      ${webhook?.token && html`<div class="field"><${Checkbox} name="anonymous" label="Remove the stored token" /></div>`}`,
  read({ url, token, anonymous }, webhook) {
    if (webhook?.token && !token && !anonymous) throw new Error('Enter the token again, or select "Remove the stored token".');
    return { url, token: token || undefined };
  },
};

export function Page() {
  return html`<${RemotesPage} type=${WEBHOOKS} />`;
}
