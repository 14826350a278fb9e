// Human-readable names, numbers, sizes and times.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {number} count */
export function bytes(count) {
  let unit = 0;
  while (count >= 1024 && unit < UNITS.length - 1) {
    count /= 1024;
    unit += 1;
  }
  const digits = unit === 0 || count >= 100 ? 0 : 1;
  return `${count.toFixed(digits)} ${UNITS[unit]}`;
}

/**
 * Parses "10 GiB", "500 GB", "1.5g" or "0"; returns `null` if invalid. GB is 1000³ bytes, and GiB and G are 1024³. A fraction of a byte is
 * dropped. Must match gateway/config/src/size.rs.
 *
 * @param {string} text
 */
export function readBytes(text) {
  const [, whole, fraction = "", letter, binary, unit] = /^\s*(?=\.?\d)(\d*)(?:\.(\d*))?\s*(?:([kmgtp])(i?))?(b?)\s*$/i.exec(text) ?? [];
  if (whole === undefined || (fraction && !letter)) return null;
  const factor = (unit && !binary ? 1000n : 1024n) ** BigInt(" kmgtp".indexOf(letter?.toLowerCase() ?? " "));
  const count = Number((BigInt(whole + fraction) * factor) / 10n ** BigInt(fraction.length));
  return Number.isSafeInteger(count) ? count : null;
}

/** Parses "100 MB/s", "100 MB", "100 Mbit/s" or "100 Mbps" as bytes per second; returns `null` if invalid or ambiguous ("100 Mb/s"). @param {string} text */
export function readRate(text) {
  const size = text.trim().replace(/\s*\/s$/, "");
  const unit = /bit$/i.exec(size) ?? /bps$/.exec(size);
  if (!unit) return size.endsWith("b") ? null : readBytes(size);
  const bits = readBytes(`${size.slice(0, unit.index)}b`);
  // Rounding down could give 0, which means no limit.
  return bits === null ? null : Math.ceil(bits / 8);
}

/**
 * Formats a size without rounding, so that `readBytes` returns the same number.
 *
 * @param {number} count
 */
export function exactBytes(count) {
  const written = (/** @type {number} */ step, /** @type {string[]} */ units) => {
    let [rest, unit] = [count, 0];
    while (rest >= step && rest % step === 0 && unit < units.length - 1) {
      rest /= step;
      unit += 1;
    }
    return `${rest} ${units[unit]}`;
  };
  const [binary, decimal] = [written(1024, UNITS), written(1000, ["B", "kB", "MB", "GB", "TB", "PB"])];
  return decimal.length < binary.length ? decimal : binary;
}

const whole = new Intl.NumberFormat("en");

/** @param {number} count */
export function number(count) {
  return whole.format(count);
}

/**
 * @param {number} count
 * @param {string} one
 * @param {string} [many]
 */
export function counted(count, one, many = `${one}s`) {
  return `${number(count)} ${count === 1 ? one : many}`;
}

const day = new Intl.DateTimeFormat("en", { day: "numeric", month: "short" });
const dayOfYear = new Intl.DateTimeFormat("en", { day: "numeric", month: "short", year: "numeric" });
const utcDay = new Intl.DateTimeFormat("en", { day: "numeric", month: "short", year: "numeric", timeZone: "UTC" });
const clock = new Intl.DateTimeFormat("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
/** With the offset, so that the time can be pasted into a command. @type {Intl.DateTimeFormatOptions} */
const EXACT = { day: "numeric", month: "short", year: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23", timeZoneName: "shortOffset" };
const exact = new Intl.DateTimeFormat("en", EXACT);
const precise = new Intl.DateTimeFormat("en", { ...EXACT, fractionalSecondDigits: 3 });

/**
 * A short timestamp: the time for today, otherwise the date.
 *
 * @param {string | number | undefined} when
 */
export function time(when) {
  if (when === undefined || when === "") return "";
  const date = new Date(when);
  const now = new Date();
  if (date.toDateString() === now.toDateString()) return clock.format(date);
  return (date.getFullYear() === now.getFullYear() ? day : dayOfYear).format(date);
}

/** For a value that records only a day, as its midnight in UTC. In local time, that can be the day before. @param {string} when */
export function calendarDay(when) {
  return `${utcDay.format(new Date(when))} (UTC)`;
}

/** @param {string | number} when */
export function exactTime(when) {
  return exact.format(new Date(when));
}

/** With milliseconds, for a time that the user may restore to. Rounded down, it would be before the write. @param {string | number} when */
export function preciseTime(when) {
  return precise.format(new Date(when));
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 60) return `${Math.max(1, Math.round(seconds))} s`;
  if (seconds < 3600) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/** The value of a `datetime-local` input. @param {string | number} when */
export function localInputTime(when, hasMilliseconds = false) {
  const date = new Date(when);
  if (Number.isNaN(date.getTime())) return "";
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, hasMilliseconds ? 23 : 19);
}

/** The time that has passed since `when`. @param {string} when */
export function elapsed(when) {
  return duration((Date.now() - Date.parse(when)) / 1000);
}

/** Rounds to two significant digits, or to a whole number. @param {number} value */
export function rounded(value) {
  return value < 10 ? String(Number(value.toPrecision(2))) : number(Math.round(value));
}

/**
 * Spells out characters that are invisible or reorder text, so that a name cannot pose as another. Joiners are kept, because emoji and
 * several scripts need them.
 *
 * @param {string} name
 */
export function visible(name) {
  const hidden = /[\p{Cc}\p{Bidi_Control}\u00ad\u200b\u2028\u2029\u2060-\u2064\ufeff]/gu;
  return name.replace(hidden, (character) => `[U+${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}]`);
}

/** A bucket's name within its tenant. Root opens a bucket in a tenant's own namespace as TENANT:BUCKET. @param {string} bucket */
export function withoutTenant(bucket) {
  return bucket.slice(bucket.indexOf(":") + 1);
}

/** The last segment of a key, without a folder's trailing slash. @param {string} key */
export function baseName(key) {
  return key.slice(parentFolder(key).length).replace(/\/$/, "");
}

/** The prefix of the folder that contains an object or folder. @param {string} key */
export function parentFolder(key) {
  return key.slice(0, key.slice(0, -1).lastIndexOf("/") + 1);
}
