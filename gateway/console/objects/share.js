// The dialog that creates a presigned URL.

import { html, useState } from "../vendor/htm-preact.js";
import { Dialog } from "../lib/dialogs.js";
import { shareLink } from "../lib/s3.js";
import { Code, Failure, Field, Loading, Switch, useLoad } from "../lib/ui.js";

const DAY = 86400;

/** @param {{ bucket: string, name: string, version: string | undefined, session: import("../lib/api.js").Session, close: () => void }} props */
export function Share({ bucket, name, version, session, close }) {
  const [seconds, setSeconds] = useState(session.single_sign_on ? 3600 : DAY);
  const [download, setDownload] = useState(false);
  const { data, error } = useLoad(() => shareLink(bucket, name, { seconds, version, download }), [seconds, download]);
  return html`<${Dialog} title="Share with a presigned URL" close=${close}>
    <p>Anyone with the URL can read this object until the URL expires. It grants no other access.</p>
    <div class="pair">
      <${Field} label="Expires in">
        <select value=${seconds} onChange=${(/** @type {any} */ event) => setSeconds(Number(event.target.value))}>
          <option value=${3600}>1 hour</option>
          <option value=${DAY}>1 day</option>
          <option value=${7 * DAY}>7 days</option>
        </select>
      <//>
      <${Switch} on=${download} label="Download as an attachment" change=${setDownload} />
    </div>
    ${error && html`<${Failure} error=${error} />`} ${data ? html`<${Code} text=${data} />` : !error && html`<${Loading} />`}
    <p class="soft">${session.single_sign_on ? "The URL stops working when your session ends or you sign out." : `The URL stops working if access key ${session.access_key} is disabled.`}</p>
  <//>`;
}
