// A bucket's static website and its redirection rules.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Checkbox, Optional, SelectField, TextField } from "../lib/fields.js";
import { counted, visible, withoutTenant } from "../lib/format.js";
import { link } from "../lib/route.js";
import { s3, sign } from "../lib/s3.js";
import { useLoad } from "../lib/ui.js";
import { RulesCard, SettingCard } from "./card.js";
import { listOf, stringFields, useConfiguration } from "./configuration.js";

/** The labels of a redirection rule's fields. */
const RULE_LABELS = {
  Condition: { KeyPrefixEquals: "If key starts with", HttpErrorCodeReturnedEquals: "If error code is" },
  Redirect: { HostName: "Host name", Protocol: "Protocol", ReplaceKeyPrefixWith: "Replace prefix with", ReplaceKeyWith: "Replace key with", HttpRedirectCode: "Redirect code" },
};
const RULE_FIELDS = Object.entries(RULE_LABELS).flatMap(([group, labels]) => Object.entries(labels).map(([name, label]) => ({ group, name, label })));
const HOSTING_TYPES = { "": "Disabled", site: "Host a static website", redirect: "Redirect all requests" };
const PROTOCOLS = { "": "Same as the request", https: "https", http: "http" };

/** @type {import("./configuration.js").Kind} */
const WEBSITE = {
  resource: "website",
  root: "WebsiteConfiguration",
  fields: {
    RedirectAllRequestsTo: { fields: stringFields("HostName", "Protocol") },
    IndexDocument: { fields: stringFields("Suffix") },
    ErrorDocument: { fields: stringFields("Key") },
    RoutingRules: {
      fields: {
        Rules: listOf("RoutingRule", {
          Condition: { fields: stringFields(...Object.keys(RULE_LABELS.Condition)) },
          Redirect: { fields: stringFields(...Object.keys(RULE_LABELS.Redirect)) },
        }),
      },
    },
  },
};

/** @param {any} rule */
function describe(rule) {
  return RULE_FIELDS.map(({ group, name, label }) => [label, rule[group]?.[name] === "" ? "(empty)" : rule[group]?.[name]]);
}

/** @param {any} rule */
function form(rule) {
  return html`<p class="soft">Leave blank what does not apply.</p>
    <div class="columns">
      ${RULE_FIELDS.map(({ group, name, label }) => {
        const field = { key: name, name, label, value: rule[group]?.[name] };
        return name === "Protocol" ? html`<${SelectField} ...${field} options=${PROTOCOLS} />` : html`<${TextField} ...${field} />`;
      })}
    </div>
    <${Checkbox} name="strip" label="Remove the prefix if it has no replacement" checked=${rule.Redirect?.ReplaceKeyPrefixWith === ""} />`;
}

/** @type {import("./card.js").ReadRule} */
function read(fields) {
  /** @type {Record<string, Record<string, string>>} */
  const rule = { Redirect: fields.strip ? { ReplaceKeyPrefixWith: "" } : {} };
  for (const { group, name } of RULE_FIELDS) if (fields[name]) (rule[group] ??= {})[name] = fields[name];
  return rule;
}

/** @param {{ type: string, stored: any }} props */
function Fields({ type, stored }) {
  const [chosen, setChosen] = useState(type);
  const rules = stored.RoutingRules?.Rules?.length ?? 0;
  return html`<${SelectField} label="Hosting type" name="type" options=${HOSTING_TYPES} value=${type} change=${setChosen} />
    <${Optional} shown=${chosen === "site"}>
      <${TextField} label="Index document" name="index" value=${stored.IndexDocument?.Suffix ?? "index.html"} required />
      <${TextField} label="Error document (optional)" name="error" value=${stored.ErrorDocument?.Key} placeholder="404.html" />
    <//>
    <${Optional} shown=${chosen === "redirect"}>
      <${TextField} label="Host name" name="host" value=${stored.RedirectAllRequestsTo?.HostName} placeholder="www.example.org" required />
      <${SelectField} label="Protocol" name="protocol" options=${PROTOCOLS} value=${stored.RedirectAllRequestsTo?.Protocol} />
    <//>
    <${Optional} shown=${chosen !== "site" && rules > 0}><${Checkbox} name="discard" required label=${`Delete ${counted(rules, "redirection rule")}`} /><//>`;
}

/** Requests the home page as a visitor would, because a bucket can be public in part. @param {{ bucket: string, index: string }} props */
function HomePage({ bucket, index }) {
  const { data, error } = useLoad(async () => {
    const status = (/** @type {string} */ url) => s3({ method: "HEAD", url, as: "arraybuffer" }).then(({ status }) => status, (error) => error.status || Promise.reject(error));
    const url = await sign({ method: "HEAD", bucket, key: index });
    const [anonymous, signed] = await Promise.all([status(url.split("?")[0]), status(url)]);
    return { anonymous, signed, isPublic: anonymous === 200 || (await ask("GET", path`/console/v1/public-access/${bucket}`)).read };
  }, [bucket, index]);
  if (!data) return error?.message ?? null;
  const permissions = (/** @type {string} */ words) => html`<a href=${link("buckets", `${bucket}/`, { show: "settings", tab: "permissions" })}>${words}</a>`;
  if (data.anonymous === 200) return `Anyone can read the home page, ${visible(index)}.`;
  if (!data.isPublic) return html`The bucket is not public. ${permissions("Allow anyone to download objects")} to publish the site.`;
  if (data.signed === 404) return html`The home page does not exist. <a href=${link("buckets", `${bucket}/`)}>Upload ${visible(index)}</a> to the top of the bucket.`;
  return html`Visitors get error ${data.anonymous} for the home page, ${visible(index)}. ${permissions("Check what is public")}.`;
}

/** @param {{ bucket: string, port: string }} props `port` is the address of the website port */
function SiteAddress({ bucket, port }) {
  const on = (/** @type {string} */ hostname) => {
    const { href } = Object.assign(new URL(port), { hostname });
    return html`<a href=${href} target="_blank" rel="noopener">${href}</a>`;
  };
  const domain = new URL(port).hostname;
  return html`${on(`${bucket}.${domain}`)}
    ${bucket.includes(".") && html`<p>Also ${on(bucket)}, if that name points to this server.</p>`}
    ${domain === "localhost" && html`<p class="soft">A name under localhost works only on the server's machine. For other visitors, set <code>domains</code>.</p>`}`;
}

/** @param {import("./card.js").CardProps} props */
export function WebsiteCard({ bucket, may, session }) {
  const loaded = useConfiguration(bucket, WEBSITE);
  const stored = loaded.data ?? {};
  const redirect = stored.RedirectAllRequestsTo;
  const type = redirect ? "redirect" : loaded.data ? "site" : "";
  const mayWrite = may("PutBucketWebsite");
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = ({ type, index, error, host, protocol }) => {
    if (type === "site") return loaded.save({ IndexDocument: { Suffix: index }, ErrorDocument: error ? { Key: error } : undefined, RoutingRules: stored.RoutingRules });
    return loaded.save(type ? { RedirectAllRequestsTo: { HostName: host, Protocol: protocol || undefined } } : null);
  };
  const save = (/** @type {object[]} */ Rules) => loaded.save({ ...stored, RoutingRules: Rules.length > 0 ? { Rules } : undefined });
  const items = [
    ["Hosting type", HOSTING_TYPES[type]],
    ["Index document", stored.IndexDocument?.Suffix],
    ["Error document", stored.ErrorDocument?.Key],
    ["Redirect to", redirect && [redirect.Protocol, redirect.HostName].filter(Boolean).join("://")],
    ["Address", type && session.website && html`<${SiteAddress} bucket=${withoutTenant(bucket)} port=${session.website} />`],
    ["Access", type === "site" && html`<${HomePage} bucket=${bucket} index=${stored.IndexDocument?.Suffix} />`],
    ["Server", !session.website && html`This server does not serve websites. Set <code>website-addr</code> and restart it.`],
  ];
  return html`<${SettingCard} title="Static website hosting" about="Serve the objects that anonymous users can read as a website." ...${{ loaded, items, mayWrite, send }}>
      <${Fields} type=${type} stored=${stored} />
    <//>
    ${type === "site" &&
    html`<${RulesCard} title="Redirection rules" about="The first rule that matches a request redirects it." rules=${stored.RoutingRules?.Rules} ...${{ loaded, mayWrite, describe, form, read, save }} />`}`;
}
