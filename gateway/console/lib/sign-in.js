// The sign-in form: access keys, LDAP passwords and OpenID Connect.

import { html, useState } from "../vendor/htm-preact.js";
import { askAnonymously, path, signIn, startSession } from "./api.js";
import { useLoad } from "./ui.js";

/** @typedef {{ name: string, label: string, kind: "oidc" | "ldap" }} Provider */

/** The sign-in that this tab began. A response from a provider is accepted only together with it. */
const PENDING = "minikv-sign-in";

/** @param {string} provider */
async function beginSingleSignOn(provider) {
  const { url, flow } = await askAnonymously("POST", path`/console/v1/providers/${provider}/authorize`);
  sessionStorage.setItem(PENDING, JSON.stringify({ flow, hash: location.hash }));
  location.assign(url);
}

/** Completes a sign-in if a provider has redirected the browser to this page. */
export async function finishSingleSignOn() {
  if (location.pathname !== "/oauth_callback") return;
  const response = Object.fromEntries(new URLSearchParams(location.search));
  const { flow, hash = "" } = JSON.parse(sessionStorage.getItem(PENDING) ?? "{}");
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, "", `/${hash}`);
  if (!flow) throw new Error("The sign-in began in another tab or at another address. Sign in again.");
  await startSession(path`/console/v1/providers/${flow.provider}/session`, { oidc: { flow, response } });
}

export function Mark() {
  return html`<span class="mark"><img src="/console/icon.svg" alt="" width="24" height="24" />minikv</span>`;
}

/** @param {{ place: import("./api.js").Place, before?: import("./api.js").Session, failure?: string }} props `before`: the session that ended */
export function SignIn({ place, before, failure = "" }) {
  const loaded = useLoad(() => askAnonymously("GET", "/console/v1/providers"), []);
  const providers = /** @type {Provider[]} */ (loaded.data?.providers ?? []);
  const [directories, issuers] = ["ldap", "oidc"].map((wanted) => providers.filter(({ kind }) => kind === wanted));
  const [chosen, choose] = useState(before && !before.single_sign_on ? "" : undefined);
  // Never default to one of several directories: the password could reach the wrong one.
  const directory = chosen ?? (directories.length === 1 ? directories[0].name : "");
  const [error, setError] = useState(failure);
  const [busy, setBusy] = useState(false);
  const attempt = async (/** @type {() => Promise<void>} */ work) => {
    setBusy(true);
    try {
      await work();
    } catch (failed) {
      setError(/** @type {Error} */ (failed).message);
    }
    setBusy(false);
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const [user, password] = [String(fields.get("access-key")).trim(), String(fields.get("secret-key"))];
    attempt(() => (directory ? startSession(path`/console/v1/providers/${directory}/session`, { ldap: { user, password } }) : signIn(user, password.trim())));
  };
  const knownKey = before?.single_sign_on || directory ? undefined : before?.access_key;
  const message = error || loaded.error?.message;
  return html`<form onSubmit=${submit} method="post">
    <${Mark} />
    <h1>Sign in</h1>
    ${before && html`<p class="soft" role="status">Your session has ended. Sign in to continue.${!before.single_sign_on && " Your unsaved input is preserved."}</p>`}
    ${place.private
      ? html`${issuers.map(({ name, label }) => html`<button key=${name} type="button" class="button primary" disabled=${busy} onClick=${() => attempt(() => beginSingleSignOn(name))}>Continue with ${label}</button>`)}
          ${issuers.length > 0 && html`<p class="soft or">or</p>`}
          ${directories.length > 0 &&
          html`<label class="field">
            <span>Sign-in method</span>
            <select value=${directory} onChange=${(/** @type {any} */ event) => choose(event.target.value)}>
              ${directories.map(({ name, label }) => html`<option key=${name} value=${name}>${label}</option>`)}
              <option value="">Access key</option>
            </select>
          </label>`}
          <label class="field" key=${`user ${directory}`}>
            <span>${directory ? "User name" : "Access key"}</span>
            <input name="access-key" autocomplete="username" required autofocus=${!knownKey} defaultValue=${knownKey} spellcheck=${false} autocapitalize="none" />
          </label>
          <label class="field" key=${`password ${directory}`}>
            <span>${directory ? "Password" : "Secret key"}</span>
            <input name="secret-key" type="password" autocomplete="current-password" required autofocus=${knownKey !== undefined} />
          </label>
          ${message && html`<p class="refused" role="alert">${message}</p>`}
          <button class=${issuers.length > 0 ? "button" : "button primary"} disabled=${busy}>${busy ? "Signing in…" : "Sign in"}</button>
          ${!directory &&
          html`<details>
            <summary>Where do I find my access key?</summary>
            <p>To display the root access key, run this command on the server:</p>
            <pre>minikv credentials show</pre>
            <p>For any other key, contact your administrator.</p>
          </details>`}`
      : html`<p>Sign-in is disabled over remote HTTP connections because your secret key could be intercepted.</p>
          <p>Start the server with <code>--tls auto</code>, or open the console through an SSH tunnel:</p>
          <pre>ssh -L 9001:localhost:9001 -L 9000:localhost:9000 ${location.hostname}</pre>`}
  </form>`;
}
