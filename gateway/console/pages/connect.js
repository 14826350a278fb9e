// Configuration snippets for S3 clients.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { takeNewKey } from "../lib/keys.js";
import { link } from "../lib/route.js";
import { s3Address } from "../lib/s3.js";
import { Code, Copy, Failure, Head, Loading, Warning, useLoad } from "../lib/ui.js";

/** @typedef {{ name: string, about: string, text: string }} Client */

const NAMES = { aws: "AWS CLI", boto3: "boto3", rclone: "rclone", mc: "mc", duckdb: "DuckDB", pyarrow: "PyArrow", terraform: "Terraform", delta: "Delta Lake" };

/** @param {import("../app.js").PageProps} props */
export function Page({ route, session }) {
  const key = route.query.key || (session.single_sign_on ? "ACCESS-KEY" : session.access_key);
  const [made] = useState(takeNewKey);
  const secret = made?.access_key === key ? made.secret_key : undefined;
  const { data, error, reload } = useLoad(() => ask("GET", path`/console/v1/clients?key=${key}`), [key]);
  const clients = /** @type {Client[]} */ (data?.clients ?? []);
  const open = clients.find(({ name }) => name === route.rest) ?? clients[0];
  // A generated secret has no characters that need quoting.
  const text = secret ? open?.text.replaceAll("SECRET-KEY", secret) : open?.text;
  return html`<${Head} title="Connect" about="To use an S3 client or SDK, point it at this endpoint." />
    <dl class="facts card">
      <div><dt>Endpoint</dt><dd><code>${s3Address()}</code><${Copy} text=${s3Address()} /></dd></div>
      <div><dt>Access key</dt><dd><code>${key}</code><${Copy} text=${key} /></dd></div>
      ${secret && html`<div><dt>Secret key</dt><dd><code>${secret}</code><${Copy} text=${secret} /></dd></div>`}
      <div><dt>Region</dt><dd><code>${session.region}</code></dd></div>
      ${data?.ca && html`<div><dt>CA certificate</dt><dd><a href="/console/v1/ca.pem" download>Download CA certificate</a></dd></div>`}
    </dl>
    <${Warning}>${secret && "Copy the secret key now. It cannot be shown again after you leave this page."}<//>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${open &&
    html`<div class="clients">
      <nav aria-label="Clients">
        ${clients.map(
          ({ name }) => html`<a key=${name} href=${link("connect", name, { key: route.query.key })} aria-current=${name === open.name ? "true" : undefined}>${/** @type {Record<string, string>} */ (NAMES)[name] ?? name}</a>`,
        )}
      </nav>
      <section>
        <p class="soft">${open.about.replaceAll("`", "")}. ${!secret && html`Replace <code>SECRET-KEY</code> with your secret key.`}</p>
        <${Code} text=${text} />
        ${data.ca && html`<p class="soft">On another machine, replace <code>${data.ca}</code> with the path of the downloaded CA certificate.</p>`}
        ${session.root && key === session.access_key && html`<p class="soft">On the server, <code>minikv client-config ${open.name}</code> prints this configuration with the root key filled in.</p>`}
      </section>
    </div>`}`;
}
