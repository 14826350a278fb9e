// The signed-in user's own access keys.

import { html, useState } from "../vendor/htm-preact.js";
import { ask } from "../lib/api.js";
import { Icon } from "../lib/icons.js";
import { Keys, NewKey, Secret } from "../lib/keys.js";
import { Empty, Failure, Head, Loading, useLoad } from "../lib/ui.js";

/** @typedef {import("../lib/keys.js").Made} Made */

/** @param {import("../app.js").PageProps} props */
export function Page({ session }) {
  const { data, error, reload } = useLoad(() => ask("GET", "/admin/v1/access-keys?own=true"), []);
  const [creates, setCreates] = useState(false);
  const [made, setMade] = useState(/** @type {Made | undefined} */ (undefined));
  const created = (/** @type {Made} */ key) => {
    setCreates(false);
    setMade(key);
    reload();
  };
  return html`<${Head} title="My keys" about="An access key lets an application act with your permissions.">
      <button class="button primary" onClick=${() => setCreates(true)}><${Icon} name="plus" />Create access key</button>
    <//>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data?.access_keys.length === 0 && html`<${Empty} title="No access keys yet" icon="key"><p>Create one key for each application, so that you can revoke them separately.</p><//>`}
    ${data?.access_keys.length > 0 && html`<div class="card"><${Keys} keys=${data.access_keys} mayChange reload=${reload} session=${session} show=${setMade} /></div>`}
    ${creates && html`<${NewKey} user=${{ name: session.root ? "(root)" : session.user }} close=${() => setCreates(false)} done=${created} />`}
    ${made && html`<${Secret} made=${made} close=${() => setMade(undefined)} />`}`;
}
