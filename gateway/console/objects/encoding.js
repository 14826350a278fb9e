// Decodes the text of objects, and converts header values to and from text.

/**
 * A byte order mark takes precedence over the declared charset, and the default is UTF-8. Invalid bytes become U+FFFD.
 *
 * @param {Uint8Array<ArrayBuffer>} data
 * @param {string} contentType
 * @param {boolean} isTruncated whether the data may end in the middle of a character
 * @returns {Promise<string>}
 */
export function decodeText(data, contentType, isTruncated) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(isTruncated ? String(reader.result).replace(/\ufffd{1,3}$/, "") : String(reader.result));
    reader.onerror = () => reject(reader.error);
    reader.readAsText(new Blob([data]), /charset="?([\w-]+)/i.exec(contentType)?.[1]);
  });
}

/** Browsers represent a header as one character per byte. As on the server, a value that is not UTF-8 is Latin-1. @param {string} header */
export function headerToText(header) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(header, (character) => character.charCodeAt(0)));
  } catch {
    return header;
  }
}

/** @param {string} text */
export function textToHeader(text) {
  return String.fromCharCode(...new TextEncoder().encode(text));
}

/** Decodes the RFC 2047 words in which S3 returns metadata that is not ASCII. @param {string} header */
export function decodeMetadata(header) {
  return header.replace(/=\?UTF-8\?B\?((?:[A-Za-z\d+/]{4})*(?:[A-Za-z\d+/]{2}==|[A-Za-z\d+/]{3}=)?)\?=(?: (?==\?))?/g, (_, word) => headerToText(atob(word)));
}

/** @param {string} text */
export function encodeMetadata(text) {
  return /[^ -~]|=\?|^ | $/.test(text) ? `=?UTF-8?B?${btoa(textToHeader(text))}?=` : text;
}
