// The text of the JSON editors.

/** @param {string} text */
export function editorRows(text) {
  return Math.min(24, Math.max(6, text.split("\n").length));
}

/** @param {string} text */
export function isValidJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** @param {string} text */
export function prettyJson(text) {
  return isValidJson(text) ? JSON.stringify(JSON.parse(text), null, 2) : text;
}
