// A tus server that stores its uploads in minikv. Each entry is one check; its name is printed with the result.
const assert = require("node:assert");
const fs = require("node:fs");
const path = require("node:path");
const { S3 } = require("@aws-sdk/client-s3");

const { ENDPOINT, BUCKET, DATA, RESULTS, SCHEME } = process.env;
const MIB = 1 << 20;
const connection = { endpoint: ENDPOINT, forcePathStyle: true, region: "us-east-1" };
const s3 = new S3(connection);
const tus = { "Tus-Resumable": "1.0.0" };
let files;

const create = async (length, name) => {
  const metadata = `filename ${Buffer.from(name).toString("base64")}`;
  const answer = await fetch(files, { method: "POST", headers: { ...tus, "Upload-Length": String(length), "Upload-Metadata": metadata } });
  assert.equal(answer.status, 201);
  return answer.headers.get("location");
};
const send = async (upload, offset, body) => {
  const headers = { ...tus, "Upload-Offset": String(offset), "Content-Type": "application/offset+octet-stream" };
  const answer = await fetch(upload, { method: "PATCH", headers, body });
  assert.equal(answer.status, 204, await answer.text());
  return Number(answer.headers.get("upload-offset"));
};
const stored = async (upload) => {
  const answer = await s3.getObject({ Bucket: BUCKET, Key: path.basename(new URL(upload).pathname) });
  return Buffer.from(await answer.Body.transformToByteArray());
};

const promises = {
  "a small file is uploaded intact": async () => {
    const upload = await create(5, "five");
    assert.equal(await send(upload, 0, Buffer.from("hello")), 5);
    assert.equal((await stored(upload)).toString(), "hello");
  },
  "an interrupted upload resumes": async () => {
    const body = fs.readFileSync(`${DATA}/100MiB`).subarray(0, 21 * MIB);
    const upload = await create(body.length, "large");
    let offset = 0;
    for (const end of [9 * MIB, 9 * MIB + 1000, body.length]) {
      offset = await send(upload, offset, body.subarray(offset, end));
      assert.equal(Number((await fetch(upload, { method: "HEAD", headers: tus })).headers.get("upload-offset")), end);
    }
    assert((await stored(upload)).equals(body));
  },
  "an unfinished upload is aborted": async () => {
    const upload = await create(20 * MIB, "given up");
    await send(upload, 0, Buffer.alloc(6 * MIB));
    assert.equal((await fetch(upload, { method: "DELETE", headers: tus })).status, 204);
    assert.equal((await fetch(upload, { method: "HEAD", headers: tus })).status, 404);
  },
  "a finished upload is removed": async () => {
    const upload = await create(5, "finished");
    await send(upload, 0, Buffer.from("hello"));
    assert.equal((await fetch(upload, { method: "DELETE", headers: tus })).status, 204);
    await assert.rejects(stored(upload), { name: "NoSuchKey" });
  },
};

(async () => {
  // These are ES modules, for which NODE_PATH is ignored.
  const load = (name) => import(require.resolve(name));
  const { Server } = await load("@tus/server");
  const { S3Store } = await load("@tus/s3-store");
  await s3.createBucket({ Bucket: BUCKET });
  const datastore = new S3Store({ partSize: 8 * MIB, s3ClientConfig: { ...connection, bucket: BUCKET } });
  const server = new Server({ path: "/files", datastore }).listen({ host: "127.0.0.1", port: 0 });
  await new Promise((resolve) => server.once("listening", resolve));
  files = `http://127.0.0.1:${server.address().port}/files`;
  console.log("@tus/s3-store", JSON.parse(fs.readFileSync(`${process.env.NODE_PATH}/@tus/s3-store/package.json`)).version);
  for (const [name, promise] of Object.entries(promises)) {
    let outcome = "ok", reason = "";
    try { await promise(); } catch (error) { outcome = "FAIL"; reason = `${error.name}: ${error.message}`.replace(/\s+/g, " ").slice(0, 300); }
    console.log(`  ${outcome.padEnd(5)} tus/${SCHEME} ${name}${reason && ": " + reason}`);
    fs.appendFileSync(RESULTS, ["tus", SCHEME, name, outcome, reason].join("\t") + "\n");
  }
  process.exit(0);
})();
