// Converts between a bucket policy and the choices of the public access form. These are pure functions.
//
// Always true: a choice replaces all public statements, whoever wrote them, and keeps all others.
//
// Elsewhere: the server decides which statements are public.

/** @typedef {{ text: string, indexes: number[] }} Policy a valid policy, and the indexes of its public statements */
/** @typedef {{ prefix: string, lists: boolean }} Download */

const VERSION = "2012-10-17";
const READS = ["s3:GetObject", "s3:ListBucket", "s3:GetBucketLocation"];

/** @type {(value: any) => any[]} */
const asList = (value) => [value ?? []].flat();
/** @type {(text: string) => any} */
const parse = (text) => (text.trim() ? JSON.parse(text) : {});
/** @type {(prefix: string) => string} */
const toPattern = (prefix) => `${prefix.replace(/[*?]|\$(?=\{)/g, (sign) => `\${${sign}}`)}*`;

/** The folder that a typed entry means, or "" if it names none. Without its slash, "public" would also match "public-secret/". @param {string} entry */
export function toFolder(entry) {
  const name = entry.replace(/^[\s/]+/, "").replace(/[\s/]*\**\s*$/, "");
  const isUrlOrRelative = /:\/\/|(^|\/)\.\.?(\/|$)/.test(name);
  return name && !isUrlOrRelative ? `${name}/` : "";
}

/** The form writes the current policy version, in which `${` has a meaning that it lacks in the older one. @param {string} text */
export function isConvertible(text) {
  return parse(text).Version === VERSION || !text.includes("${");
}

/**
 * @param {any} statement that allows listing
 * @param {string} prefix
 */
function listsOnly({ Condition }, prefix) {
  if (prefix === "") return !Condition;
  const text = JSON.stringify(Condition, (_, value) => (Array.isArray(value) && value.length === 1 ? value[0] : value));
  // `mc anonymous` writes the second form.
  return [{ StringLike: { "s3:prefix": toPattern(prefix) } }, { StringEquals: { "s3:prefix": prefix } }].some((form) => JSON.stringify(form) === text);
}

/**
 * @param {string} bucket
 * @param {Policy} policy
 * @returns {"none" | "custom" | Download}
 */
export function readChoice(bucket, { text, indexes }) {
  const statements = asList(parse(text).Statement).filter((_, index) => indexes.includes(index));
  if (statements.length === 0) return "none";
  if (!statements.every(({ Action, Resource }) => Action && Resource && asList(Action).every((action) => READS.includes(action)))) return "custom";
  const [downloads, listings] = READS.map((action) => statements.filter(({ Action }) => asList(Action).includes(action)));
  const arn = `arn:aws:s3:::${bucket}`;
  const resources = downloads.flatMap(({ Resource }) => asList(Resource)).filter((resource) => resource !== arn);
  if (resources.length === 0 || downloads.some(({ Condition }) => Condition)) return "custom";
  const prefix = resources[0].slice(arn.length + 1, -1).replace(/\$\{([*?$])\}/g, "$1");
  const isExact = resources.every((resource) => resource === `${arn}/${toPattern(prefix)}`) && listings.every((statement) => listsOnly(statement, prefix));
  return isExact ? { prefix, lists: listings.length > 0 } : "custom";
}

/** The part of a public statement that applies to principals that it names, if any. @param {any} statement */
function withoutPublic(statement) {
  const kinds = Object.entries(statement.Principal === "*" ? {} : statement.Principal);
  const named = kinds.map(([kind, names]) => [kind, asList(names).filter((name) => name !== "*")]).filter(([, names]) => names.length > 0);
  return named.length > 0 ? [{ ...statement, Principal: Object.fromEntries(named) }] : [];
}

/**
 * @param {string} bucket
 * @param {Download} download
 */
function downloadStatements(bucket, { prefix, lists }) {
  const [allow, arn] = [{ Effect: "Allow", Principal: "*" }, `arn:aws:s3:::${bucket}`];
  const download = { Sid: "ReadByEverybody", ...allow, Action: "s3:GetObject", Resource: `${arn}/${toPattern(prefix)}` };
  if (!lists) return [download];
  const Condition = prefix ? { StringLike: { "s3:prefix": toPattern(prefix) } } : undefined;
  return [download, { ...allow, Action: "s3:ListBucket", Resource: arn, Condition }, { ...allow, Action: "s3:GetBucketLocation", Resource: arn }];
}

/**
 * @param {string} bucket
 * @param {Policy} policy
 * @param {"none" | Download} choice
 * @returns {Policy}
 */
export function withChoice(bucket, { text, indexes }, choice) {
  const document = Object.assign({ Version: VERSION }, parse(text), { Version: VERSION });
  const kept = asList(document.Statement).flatMap((statement, index) => (indexes.includes(index) ? withoutPublic(statement) : [statement]));
  const added = choice === "none" ? [] : downloadStatements(bucket, choice);
  const Statement = [...kept, ...added];
  return { text: Statement.length > 0 ? JSON.stringify({ ...document, Statement }, null, 2) : "", indexes: added.map((_, index) => kept.length + index) };
}
