// Detects the character encoding of text, and converts header values to and from text.

/**
 * Recognizes a byte order mark, or the zero bytes of UTF-16 text that is mostly Latin.
 *
 * @param {Uint8Array} data
 */
function sniff(data) {
  if (data[0] === 0xef && data[1] === 0xbb && data[2] === 0xbf) return "utf-8";
  if (data[0] === 0xff && data[1] === 0xfe) return "utf-16le";
  if (data[0] === 0xfe && data[1] === 0xff) return "utf-16be";
  const sample = data.subarray(0, 1024);
  const [even, odd] = [0, 1].map((parity) => sample.filter((byte, at) => byte === 0 && at % 2 === parity).length);
  if (Math.abs(even - odd) <= sample.length / 8) return undefined;
  return odd > even ? "utf-16le" : "utf-16be";
}

/**
 * Tries the detected encoding, the declared one and UTF-8. Windows-1252 is the last resort, because any bytes are valid in it.
 *
 * @param {Uint8Array} data
 * @param {string} [contentType]
 * @param {boolean} [isTruncated] whether the data may end in the middle of a character
 */
export function decodeText(data, contentType = "", isTruncated = false) {
  const detected = sniff(data);
  if (detected) return new TextDecoder(detected).decode(data, { stream: isTruncated });
  for (const encoding of [/charset="?([\w-]+)/i.exec(contentType)?.[1], "utf-8"]) {
    try {
      return new TextDecoder(encoding, { fatal: true }).decode(data, { stream: isTruncated });
    } catch {
      // The encoding is unknown or does not fit the data. Try the next one.
    }
  }
  return new TextDecoder("windows-1252").decode(data);
}

/** Browsers represent a header as one character per byte. @param {string} header */
export function headerToText(header) {
  return decodeText(Uint8Array.from(header, (character) => character.charCodeAt(0)));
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
