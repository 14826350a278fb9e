// Converts between JSON and S3's XML according to a schema.
//
// Always true: JSON that does not match its schema is rejected with the path of the offending field. Nothing is coerced or dropped.

import { escaped } from "./s3.js";

/** @typedef {"string" | "integer" | "boolean" | { fields: Record<string, Schema> } | { element: string, of: Schema }} Schema A list repeats `element` without a wrapper. */

/** @param {unknown} value */
export function isObject(value) {
  return value !== null && typeof value === "object" && !Array.isArray(value);
}

/**
 * Like `JSON.parse`, but rejects duplicate fields instead of keeping the last one.
 *
 * @param {string} text
 * @returns {any}
 */
export function parseJson(text) {
  const value = JSON.parse(text);
  /** @type {Set<string>[]} the field names of each open object */
  const open = [];
  for (const [token, string, colon] of text.matchAll(/("(?:[^"\\]|\\.)*")\s*(:)?|[{}]/g)) {
    if (token === "{") open.push(new Set());
    else if (token === "}") open.pop();
    else if (colon) {
      const [names, name] = [open[open.length - 1], JSON.parse(string)];
      if (names.has(name)) throw new Error(`The field ${string} appears twice in the same object.`);
      names.add(name);
    }
  }
  return value;
}

/** @param {unknown} value */
function describe(value) {
  if (Array.isArray(value)) return "a list";
  if (isObject(value)) return "an object";
  return typeof value === "string" ? `the string ${JSON.stringify(value)}` : String(value);
}

/**
 * Validates a value and returns its XML. Fields are written in the order of the schema, so equal values give equal XML.
 *
 * @param {string} name of the element
 * @param {Schema} schema
 * @param {any} value
 * @param {string} [path] of the value, for errors; empty for the whole document
 * @returns {string}
 */
export function toXml(name, schema, value, path = "") {
  const subject = path || "The document";
  const expect = (/** @type {boolean} */ matches, /** @type {string} */ expected) => {
    if (!matches) throw new Error(`${subject} must be ${expected}, not ${describe(value)}.`);
  };
  if (typeof schema === "string") {
    if (schema === "string") expect(typeof value === "string", "a string");
    else if (schema === "integer") expect(Number.isSafeInteger(value), "an integer");
    else expect(typeof value === "boolean", "true or false");
    return `<${name}>${escaped(String(value))}</${name}>`;
  }
  if ("element" in schema) {
    expect(Array.isArray(value), "a list");
    return /** @type {unknown[]} */ (value).map((item, index) => toXml(schema.element, schema.of, item, `${path}[${index}]`)).join("");
  }
  const known = Object.keys(schema.fields);
  expect(isObject(value), `an object (fields: ${known.join(", ")})`);
  const unknown = Object.keys(value).find((field) => !known.includes(field));
  if (unknown !== undefined) throw new Error(`${subject} has an unknown field ${JSON.stringify(unknown)}. Valid fields: ${known.join(", ")}.`);
  const present = known.filter((field) => value[field] !== undefined);
  return `<${name}>${present.map((field) => toXml(field, schema.fields[field], value[field], path ? `${path}.${field}` : field)).join("")}</${name}>`;
}

/**
 * Throws on an element that the schema lacks, because saving the document again would drop it.
 *
 * @param {Element} element
 * @param {Schema} schema
 * @returns {any}
 */
export function fromXml(element, schema) {
  const text = element.textContent ?? "";
  if (schema === "string") return text;
  if (schema === "integer") return Number(text);
  if (schema === "boolean") return text === "true";
  if ("element" in schema) return fromXml(element, schema.of);
  /** @type {Record<string, any>} */
  const json = {};
  for (const child of element.children) {
    const found = Object.entries(schema.fields).find(([field, inner]) => (listElement(inner) ?? field) === child.localName);
    if (!found) throw new Error(`The console does not support <${child.localName}> in <${element.localName}>. Use an S3 client to edit this document.`);
    const [field, inner] = found;
    if (listElement(inner)) (json[field] ??= []).push(fromXml(child, inner));
    else json[field] = fromXml(child, inner);
  }
  return json;
}

/** @param {Schema} schema */
function listElement(schema) {
  return typeof schema === "object" && "element" in schema ? schema.element : undefined;
}
