// Starts the servers of a test on loopback ports, and calls them as root without the console.
//
// Always true: every server is killed when the test's process exits.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createServer, request } from "node:http";
import { tmpdir } from "node:os";
import { extname } from "node:path";
import { createInterface } from "node:readline";

export const scratch = mkdtempSync(`${tmpdir()}/minikv-console.`);
export const children = [];
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(scratch, { recursive: true, force: true, maxRetries: 10 });
});
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => process.exit(1));

/** @returns an HTTP server on a free loopback port */
export async function listening(handler) {
  const server = createServer(handler).listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  return server;
}

export async function freePort() {
  const probe = await listening();
  const { port } = probe.address();
  await once(probe.close(), "close");
  return port;
}

const TYPES = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml" };

/** Serves the console's files from CONSOLE_DIR with the policy in files.rs, and forwards all other requests. */
function serveFromDisk(ready) {
  const source = readFileSync("gateway/admin/src/console/files.rs", "utf8");
  const policy = /"(default-src[^"]*)"/.exec(source)[1].replace(/\\\s+/g, "").replaceAll("{s3}", ready.s3.replace("127.0.0.1", "localhost"));
  return (incoming, outgoing) => {
    const { pathname } = new URL(incoming.url, ready.http);
    const file = pathname === "/" ? "index.html" : /^\/console\/(?!v1\/)(.+)/.exec(pathname)?.[1];
    if (file) {
      outgoing.writeHead(200, { "content-type": TYPES[extname(file)], "content-security-policy": policy, "referrer-policy": "same-origin" });
      return outgoing.end(readFileSync(`${process.env.CONSOLE_DIR}/${file}`));
    }
    const forwarded = request(ready.http + incoming.url, { method: incoming.method, headers: incoming.headers }, (response) => {
      response.pipe(outgoing.writeHead(response.statusCode, response.headers));
    });
    incoming.pipe(forwarded).on("error", (error) => outgoing.destroy(error));
  };
}

/** Starts a server whose data directory is `name` in the scratch directory. */
export async function startServer(name, flags = [], settings = {}) {
  const proxy = process.env.CONSOLE_DIR && (await listening());
  const proxyUrl = proxy && `http://localhost:${proxy.address().port}`;
  const [directory, log] = [`${scratch}/${name}`, `${scratch}/${name}.log`];
  const child = spawn(process.env.MINIKV, ["server", "--json", "--data-dir", directory, "--s3-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0", ...flags], {
    stdio: ["ignore", "pipe", openSync(log, "w")],
    env: proxy ? { ...settings, MINIKV_CONSOLE_URL: proxyUrl } : settings,
  });
  children.push(child);
  const { value: line } = await createInterface(child.stdout)[Symbol.asyncIterator]().next();
  assert(line, readFileSync(log, "utf8"));
  const ready = JSON.parse(line);
  if (proxy) proxy.on("request", serveFromDisk(ready));
  const cli = (...words) => execFileSync(process.env.MINIKV, [...words, "--data-dir", directory], { encoding: "utf8", env: {} });
  return { ready, child, cli, address: proxyUrl || ready.http.replace("127.0.0.1", "localhost") };
}

/** Signs in as root, and returns functions that call the server's APIs. */
export async function rootClient({ ready, cli }) {
  const root = JSON.parse(cli("credentials", "show", "--json"));
  const credentials = JSON.stringify({ access_key: root.access_key, secret_key: root.secret_key });
  const session = await fetch(`${ready.http}/console/v1/session`, { method: "POST", body: credentials, headers: { origin: ready.http } });
  const headers = { origin: ready.http, cookie: session.headers.get("set-cookie").split(";")[0], "x-minikv-console": (await session.json()).proof };

  async function admin(method, path, body) {
    const response = await fetch(ready.http + path, { method, headers, body: JSON.stringify(body) });
    if (!response.ok) assert.fail(`${method} ${path}: ${await response.text()}`);
    return response.status === 204 ? undefined : response.json();
  }

  /** `target` is BUCKET[/KEY][?QUERY]. A write must succeed; the caller checks the status of a read. */
  async function s3(method, target, body, headers = {}) {
    const [, bucket, key, query] = /^([^/?]*)\/?([^?]*)\??(.*)$/s.exec(target);
    const signed = Object.fromEntries(Object.entries(headers).filter(([name]) => name.startsWith("x-amz-")));
    const { url } = await admin("POST", "/console/v1/sign", { method, bucket, key, query: Object.fromEntries(new URLSearchParams(query)), headers: signed });
    const response = await fetch(url, { method, body: body === undefined ? body : Buffer.from(body), headers });
    if (!response.ok && !["GET", "HEAD"].includes(method)) assert.fail(`${method} ${target}: ${await response.text()}`);
    return response;
  }

  /** The content of an object or a configuration, or `undefined` if there is none. */
  async function content(target) {
    const response = await s3("GET", target);
    if (response.status === 404) return undefined;
    assert.equal(response.status, 200, target);
    return response.text();
  }

  /** Writes `count` objects. `object(index)` returns [BUCKET/KEY, content]. */
  async function fill(count, object) {
    for (let start = 0; start < count; start += 1000) {
      const objects = Array.from({ length: Math.min(1000, count - start) }, (_, index) => object(start + index));
      const results = await admin("POST", "/kv/v1/_batch", { do: objects.map(([put, value]) => ({ put, value })) });
      assert.equal(JSON.stringify(results).match(/"revision"/g)?.length, objects.length);
    }
  }

  async function createVersionedBucket(name) {
    await s3("PUT", name);
    await s3("PUT", `${name}?versioning`, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>");
  }

  return { root, admin, s3, content, fill, createVersionedBucket };
}
