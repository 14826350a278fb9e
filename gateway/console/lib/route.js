// Routing by URL fragment, so that links, the back button and reloading work.
//
//   #/buckets/photos/2026/?object=a.jpg      page "buckets", rest "photos/2026/", query { object: "a.jpg" }

import { useEffect, useState } from "../vendor/htm-preact.js";

/**
 * @typedef {object} Route
 * @property {string} page
 * @property {string} rest decoded
 * @property {Record<string, string>} query
 */

/** @param {string} text may be malformed if the user typed it */
function plain(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @returns {Route} */
export function here() {
  const [address, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  const slash = address.indexOf("/");
  const page = slash < 0 ? address : address.slice(0, slash);
  const rest = slash < 0 ? "" : address.slice(slash + 1);
  return {
    page,
    rest: rest.split("/").map(plain).join("/"),
    query: Object.fromEntries(new URLSearchParams(query)),
  };
}

/**
 * @param {string} page
 * @param {string} [rest]
 * @param {Record<string, string | undefined>} [query] undefined and empty values are omitted
 */
export function link(page, rest = "", query = {}) {
  const named = Object.entries(query).filter(([, value]) => value);
  const asked = new URLSearchParams(/** @type {[string, string][]} */ (named)).toString();
  const way = rest === "" ? "" : `/${rest.split("/").map(encodeURIComponent).join("/")}`;
  return `#/${page}${way}${asked && `?${asked}`}`;
}

/** @param {string} address as returned by `link` */
export function go(address) {
  location.hash = address;
}

export function useRoute() {
  const [route, setRoute] = useState(here);
  useEffect(() => {
    const moved = () => setRoute(here());
    addEventListener("hashchange", moved);
    return () => removeEventListener("hashchange", moved);
  }, []);
  return route;
}
