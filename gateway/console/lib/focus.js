// Keeps the keyboard focus nearby when its element is removed, hidden or disabled. Browsers drop it, and the user starts again at the top.
//
// Always true: the focus never moves to a control that the user had not focused, so a repeated key press cannot delete the next item.

/** The parts of the screen. When one closes, the focus returns to the one that was used before it. */
const LAYER = "dialog, .panel, .selection, .notices, .uploads, .frame";

/** @typedef {{ element: HTMLElement, layer: Element | null, nearby: (Element | null | undefined)[] }} Position */

/** @type {Position[]} the last position in each layer, newest first */
let positions = [];
/** @type {HTMLElement | undefined} a control that gets the focus back when it is enabled again */
let busy;
let frame = 0;

/** @param {Element} element */
function isAvailable(element) {
  return element.getClientRects().length > 0 && !element.matches(":disabled");
}

/** @param {FocusEvent} event */
function remember({ target: element }) {
  if (!(element instanceof HTMLElement)) return;
  const [layer, row] = [element.closest(LAYER), element.closest("tr, li, .line")];
  const nearby = [row, row?.nextElementSibling, row?.previousElementSibling, element.closest("dialog, section"), element.closest(".panel")];
  positions = [{ element, layer, nearby }, ...positions.filter((one) => one.layer !== layer && one.layer?.isConnected)];
  busy = undefined;
}

/** @param {Element | null | undefined} element */
function tryFocus(element) {
  if (!(element instanceof HTMLElement) || !isAvailable(element)) return false;
  if (element.tabIndex < 0) element.tabIndex = -1;
  element.focus({ preventScroll: true });
  return document.activeElement === element;
}

function recover() {
  const last = positions.at(0)?.element;
  if (!last || tryFocus(busy) || isAvailable(last)) return;
  if (document.activeElement !== last && document.activeElement !== document.body) return;
  const fallbacks = ["dialog[open]", "main h1", "main"].map((selector) => document.querySelector(selector));
  [...positions.flatMap(({ element, nearby }) => [element, ...nearby]), ...fallbacks].some(tryFocus);
  if (last.matches(":disabled")) busy = last;
}

export function keepFocus() {
  document.addEventListener("focusin", remember);
  new MutationObserver(() => {
    cancelAnimationFrame(frame);
    frame = requestAnimationFrame(recover);
  }).observe(document.body, { subtree: true, childList: true, attributeFilter: ["class", "disabled", "hidden"] });
}
