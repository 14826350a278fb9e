// A k6 (https://k6.io) load test of S3 and the key-value API. Run it in the working directory of a running server:
//
//   eval "$(minikv env)" && k6 run bench/k6.js
//   k6 run -e CLIENTS=50 -e SECONDS=60 -e BYTES=4096 bench/k6.js
//
// Creates the bucket k6-load and does not delete it. To measure cost per operation, use bench/run.sh: k6 uses more CPU than the server.
import crypto from "k6/crypto";
import encoding from "k6/encoding";
import http from "k6/http";
import { check } from "k6";

const access = __ENV.AWS_ACCESS_KEY_ID;
const secret = __ENV.AWS_SECRET_ACCESS_KEY;
const s3 = __ENV.AWS_ENDPOINT_URL_S3 || "http://127.0.0.1:9000";
const keys = `${__ENV.MINIKV_HTTP_ENDPOINT || "http://127.0.0.1:9001"}/kv/v1`;
const clients = Number(__ENV.CLIENTS || 10);
const seconds = Number(__ENV.SECONDS || 10);
const value = "x".repeat(Number(__ENV.BYTES || 1024));
const password = { Authorization: `Basic ${encoding.b64encode(`${access}:${secret}`)}` };

/** @param {string} exec @param {number} turn */
const scenario = (exec, turn) => ({
  executor: "constant-vus",
  exec,
  vus: clients,
  duration: `${seconds}s`,
  startTime: `${turn * (seconds + 1)}s`,
});

export const options = {
  scenarios: {
    s3_put: scenario("putObject", 0),
    s3_get: scenario("getObject", 1),
    kv_put: scenario("putKey", 2),
    kv_get: scenario("getKey", 3),
  },
  // A threshold makes k6 show each operation in its summary.
  thresholds: Object.fromEntries(
    ["s3_put", "s3_get", "kv_put", "kv_get"].map((name) => [`http_req_duration{scenario:${name}}`, ["p(99)<10000"]]),
  ),
};

/** Returns headers signed with Signature Version 4. @param {string} method @param {string} path */
function signed(method, path) {
  const now = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
  const scope = `${now.slice(0, 8)}/us-east-1/s3/aws4_request`;
  const host = s3.split("//")[1];
  const names = "host;x-amz-content-sha256;x-amz-date";
  const lines = `host:${host}\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:${now}\n`;
  const request = `${method}\n${path}\n\n${lines}\n${names}\nUNSIGNED-PAYLOAD`;
  const text = `AWS4-HMAC-SHA256\n${now}\n${scope}\n${crypto.sha256(request, "hex")}`;
  const key = scope
    .split("/")
    .reduce((/** @type {string | ArrayBuffer} */ key, part) => crypto.hmac("sha256", key, part, "binary"), `AWS4${secret}`);
  const signature = crypto.hmac("sha256", key, text, "hex");
  return {
    "x-amz-content-sha256": "UNSIGNED-PAYLOAD",
    "x-amz-date": now,
    Authorization: `AWS4-HMAC-SHA256 Credential=${access}/${scope}, SignedHeaders=${names}, Signature=${signature}`,
  };
}

/** One object per client, so that every read finds its object. */
const name = () => `k6-load/${__VU % clients}`;

/** @param {import("k6/http").RefinedResponse<any>} answer */
const isOk = (answer) => check(answer, { "200": ({ status }) => status === 200 });

export function setup() {
  if (!access) throw new Error('no access key: run eval "$(minikv env)"');
  const made = http.put(`${s3}/k6-load`, "", { headers: signed("PUT", "/k6-load") });
  if (!isOk(made)) throw new Error(`cannot create bucket k6-load: ${made.error || made.body}`);
  for (let client = 0; client < clients; client++) isOk(http.put(`${keys}/k6-load/${client}`, value, { headers: password }));
}

export function putObject() {
  isOk(http.put(`${s3}/${name()}`, value, { headers: signed("PUT", `/${name()}`) }));
}

export function getObject() {
  isOk(http.get(`${s3}/${name()}`, { headers: signed("GET", `/${name()}`) }));
}

export function putKey() {
  isOk(http.put(`${keys}/${name()}`, value, { headers: password }));
}

export function getKey() {
  isOk(http.get(`${keys}/${name()}`, { headers: password }));
}
