// The application shell: the session, navigation and the upload panel.

import { html, render, useEffect, useRef, useState } from "./vendor/htm-preact.js";
import { askAnonymously, goOn, readSession, signOut, whenOthersSignIn, whenSessionChanges } from "./lib/api.js";
import { keepFocus } from "./lib/focus.js";
import { visible } from "./lib/format.js";
import { Icon } from "./lib/icons.js";
import { link, useRoute } from "./lib/route.js";
import { setAddress } from "./lib/s3.js";
import { Mark, SignIn, finishSingleSignOn } from "./lib/sign-in.js";
import { SuspensionBanner } from "./lib/suspension.js";
import { Failure, Loading, Notices } from "./lib/ui.js";
import { Uploads } from "./lib/uploads.js";

/** @typedef {import("./lib/api.js").Session} Session */
/** @typedef {import("./lib/api.js").Place} Place */
/** @typedef {import("./lib/icons.js").IconName} IconName */
/** @typedef {{ route: import("./lib/route.js").Route, session: Session }} PageProps */

/**
 * Pages are loaded on first use. A page is hidden unless the session is allowed the action in `needs`. It is also hidden if the session's property `flag` is false.
 *
 * @type {{ name: string, words: string, icon: IconName, needs?: string, flag?: "drives" | "own_keys" | "root", load: () => Promise<{ Page: any }> }[]}
 */
const PAGES = [
  { name: "overview", words: "Overview", icon: "gauge", needs: "minikv:ReadStatus", load: () => import("./overview/page.js") },
  { name: "buckets", words: "Buckets", icon: "buckets", load: () => import("./pages/buckets.js") },
  { name: "users", words: "Users", icon: "users", needs: "minikv:ManageUsers", load: () => import("./pages/users.js") },
  { name: "groups", words: "Groups", icon: "group", needs: "minikv:ManageUsers", load: () => import("./pages/groups.js") },
  { name: "policies", words: "Policies", icon: "shield", needs: "minikv:ManagePolicies", load: () => import("./pages/policies.js") },
  { name: "tenants", words: "Tenants", icon: "building", needs: "minikv:ManageTenants", load: () => import("./pages/tenants.js") },
  { name: "usage", words: "Usage", icon: "chart", needs: "minikv:ReadUsage", load: () => import("./pages/usage.js") },
  { name: "cluster", words: "Cluster", icon: "nodes", needs: "minikv:ReadStatus", load: () => import("./pages/cluster.js") },
  { name: "drives", words: "Drives", icon: "drive", needs: "minikv:ReadStatus", flag: "drives", load: () => import("./pages/drives.js") },
  { name: "webhooks", words: "Event targets", icon: "bell", flag: "root", load: () => import("./pages/webhooks.js") },
  { name: "replication", words: "Replication", icon: "sync", flag: "root", load: () => import("./pages/sites.js") },
  { name: "audit", words: "Audit", icon: "list", needs: "minikv:ReadAudit", load: () => import("./pages/audit.js") },
  { name: "keys", words: "My keys", icon: "key", flag: "own_keys", load: () => import("./pages/keys.js") },
  { name: "connect", words: "Connect", icon: "plug", load: () => import("./pages/connect.js") },
];

/** A browser remembers that a module failed to load, and does not request it again until the document is reloaded. */
let hasBrokenModule = false;

/** @param {(typeof PAGES)[number]} page */
async function loadPage(page) {
  // If the server is down, fail here, where a retry needs no reload.
  await askAnonymously("GET", "/console/icon.svg");
  try {
    return (await page.load()).Page;
  } catch {
    if (hasBrokenModule) location.reload();
    hasBrokenModule = true;
    throw new Error("This page could not be loaded. The server may be restarting.");
  }
}

const THEME = "minikv-theme";

function useTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const [theme, setTheme] = useState(localStorage.getItem(THEME) ?? "");
  const isDark = theme ? theme === "dark" : system.matches;
  useEffect(() => {
    document.documentElement.dataset.theme = theme;
  }, [theme]);
  const turn = () => {
    const next = isDark ? "light" : "dark";
    // Switching back to the system's theme clears the override.
    const isOwn = (next === "dark") !== system.matches;
    if (isOwn) localStorage.setItem(THEME, next);
    else localStorage.removeItem(THEME);
    setTheme(isOwn ? next : "");
  };
  return /** @type {const} */ ([isDark, turn]);
}

/**
 * A modal dialog over the current page, which keeps its state.
 *
 * @param {{ place: Place, before: Session }} props
 */
function SignInAgain({ place, before }) {
  const own = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => own.current?.showModal(), []);
  const stay = (/** @type {Event} */ event) => event.preventDefault();
  // Chromium closes a dialog on the second Escape even if the page cancels the event.
  return html`<dialog ref=${own} class="sign-in again" aria-label="Sign in again" onCancel=${stay} onClose=${() => own.current?.showModal()}>
    <${SignIn} place=${place} before=${before} />
  </dialog>`;
}

/** @param {{ session: Session }} props */
function Frame({ session }) {
  const route = useRoute();
  const [isDark, turnTheme] = useTheme();
  const [isOpen, setOpen] = useState(false);
  const [pages, setPages] = useState(/** @type {Record<string, { Page?: any, error?: Error }>} */ ({}));
  const mine = PAGES.filter(({ needs, flag }) => (!needs || session.can.includes(needs)) && (!flag || session[flag]));
  const open = mine.find(({ name }) => name === route.page) ?? mine[0];
  const { Page, error } = pages[open.name] ?? {};
  const load = () => {
    const set = (/** @type {object} */ state) => setPages((all) => ({ ...all, [open.name]: state }));
    set({});
    loadPage(open).then((Page) => set({ Page }), (error) => set({ error }));
  };
  useEffect(() => {
    if (!Page) load();
    document.title = `${[visible(route.rest).replace(/\/$/, ""), open.words].filter(Boolean).join(" · ")} · minikv`;
    setOpen(false);
  }, [open.name, route.rest]);
  const leave = () => signOut().finally(() => location.reload());
  const skip = (/** @type {Event} */ event) => {
    event.preventDefault();
    document.querySelector("main")?.focus();
  };
  return html`<div class=${isOpen ? "frame open" : "frame"}>
    <a class="skip" href="#content" onClick=${skip}>Skip to content</a>
    <div class="top">
      <button class="quiet" aria-label="Menu" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}><${Icon} name=${isOpen ? "close" : "menu"} /></button>
      <${Mark} />
    </div>
    <nav aria-label="Pages">
      <${Mark} />
      <ul>
        ${mine.map(
          ({ name, words, icon }) =>
            html`<li key=${name}><a href=${link(name)} aria-current=${name === open.name ? "page" : undefined}><${Icon} name=${icon} />${words}</a></li>`,
        )}
      </ul>
      <footer>
        <span class="who" title=${session.single_sign_on ? session.user : `Access key ${session.access_key}`}>${session.root ? "root" : (session.display_name ?? session.user)}</span>
        <button class="quiet" onClick=${turnTheme} aria-label=${isDark ? "Switch to light mode" : "Switch to dark mode"}><${Icon} name=${isDark ? "sun" : "moon"} /></button>
        <button class="quiet" onClick=${leave} aria-label="Sign out"><${Icon} name="leave" /></button>
        <small>minikv ${session.version}</small>
      </footer>
    </nav>
    <main tabindex="-1">
      ${!session.root && html`<${SuspensionBanner} page=${open.name} />`}
      ${error ? html`<${Failure} error=${error} retry=${load} />` : Page ? html`<${Page} key=${open.name} route=${route} session=${session} />` : html`<${Loading} />`}
    </main>
    <${Uploads} />
  </div>`;
}

/** @param {{ failure?: string }} props why a sign-in through a provider failed */
function App({ failure }) {
  const [place, setPlace] = useState(/** @type {Place | undefined} */ (undefined));
  const [ended, setEnded] = useState(false);
  const [error, setError] = useState(/** @type {Error | undefined} */ (undefined));
  const session = useRef(/** @type {Session | null} */ (null));
  const load = () => {
    setError(undefined);
    readSession().catch(setError);
  };
  useEffect(() => {
    whenSessionChanges((next) => {
      if (!next) return setEnded(true);
      const before = session.current;
      if (next.session) {
        // Do not show the previous user's data to a different user.
        if (before && (before.user !== next.session.user || before.account !== next.session.account)) return location.reload();
        session.current = next.session;
        setEnded(false);
        goOn();
      } else if (before) {
        return setEnded(true);
      }
      setAddress(next.s3);
      setPlace(next);
    });
    whenOthersSignIn(load);
    load();
  }, []);
  if (error && !place) return html`<main class="sign-in"><${Failure} error=${error} retry=${load} /></main>`;
  if (!place) return null;
  if (!place.session) return html`<main class="sign-in"><${SignIn} place=${place} failure=${failure} /></main>`;
  return html`<${Frame} session=${place.session} />
    ${ended && html`<${SignInAgain} place=${place} before=${place.session} />`}
    <${Notices} />`;
}

const failure = await finishSingleSignOn().catch((/** @type {Error} */ error) => error.message);
keepFocus();
render(html`<${App} failure=${failure} />`, document.body);
