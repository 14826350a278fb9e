// Configuration snippets for S3 clients.

import { html } from "../vendor/htm-preact.js";
import { ask } from "../lib/api.js";
import { link } from "../lib/route.js";
import { s3Address } from "../lib/s3.js";
import { Code, Copy, Failure, Head, Loading, useLoad } from "../lib/ui.js";

/** @typedef {{ name: string, about: string, text: string }} Client */

const NAMES = { aws: "AWS CLI", boto3: "boto3", rclone: "rclone", mc: "mc", duckdb: "DuckDB", pyarrow: "PyArrow", terraform: "Terraform", delta: "Delta Lake" };

/** @param {import("../app.js").PageProps} props */
export function Page({ route, session }) {
  const { data, error, reload } = useLoad(() => ask("GET", "/console/v1/clients"), []);
  const clients = /** @type {Client[]} */ (data?.clients ?? []);
  const open = clients.find(({ name }) => name === route.rest) ?? clients[0];
  const key = route.query.key || (session.single_sign_on ? "ACCESS-KEY" : session.access_key);
  const text = open?.text.replaceAll(session.access_key, () => key);
  return html`<${Head} title="Connect" about="To use an S3 client or SDK, point it at this endpoint." />
    <dl class="facts card">
      <div><dt>Endpoint</dt><dd><code>${s3Address()}</code><${Copy} text=${s3Address()} /></dd></div>
      <div><dt>Access key</dt><dd><code>${key}</code><${Copy} text=${key} /></dd></div>
      <div><dt>Region</dt><dd><code>${session.region}</code></dd></div>
      ${data?.ca && html`<div><dt>CA certificate</dt><dd><a href="/console/v1/ca.pem" download>Download CA certificate</a></dd></div>`}
    </dl>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${open &&
    html`<div class="clients">
      <nav aria-label="Clients">
        ${clients.map(
          ({ name }) => html`<a key=${name} href=${link("connect", name, { key: route.query.key })} aria-current=${name === open.name ? "true" : undefined}>${/** @type {Record<string, string>} */ (NAMES)[name] ?? name}</a>`,
        )}
      </nav>
      <section>
        <p class="soft">${open.about.replaceAll("`", "")}. Replace <code>SECRET-KEY</code> with your secret key.</p>
        <${Code} text=${text} />
        ${data.ca && html`<p class="soft">On another machine, replace <code>${data.ca}</code> with the path of the downloaded CA certificate.</p>`}
        <p class="soft">On the server, <code>minikv client-config ${open.name}</code> prints this configuration with the secret key filled in.</p>
      </section>
    </div>`}`;
}
