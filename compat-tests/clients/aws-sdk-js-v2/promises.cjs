// Presigns with aws-sdk, and sends only the URL and the body, as a browser does.
const assert = require("node:assert");
const crypto = require("node:crypto");
const S3 = require("aws-sdk/clients/s3");

const promises = {};
for (const [version, signatureVersion] of [[4, "v4"], [2, "s3"]]) {
  const s3 = new S3({ endpoint: process.env.ENDPOINT, s3ForcePathStyle: true, signatureVersion });
  const Bucket = `${process.env.BUCKET}-${version}`;
  const call = (operation, input) => s3[operation]({ Bucket, ...input }).promise();
  const visit = async (status, operation, input, body = "") => {
    const response = await fetch(await s3.getSignedUrlPromise(operation, { Bucket, ...input }), { method: "PUT", body: Buffer.from(body) });
    assert.equal(response.status, status, await response.text());
  };
  const check = (name, body) => { promises[`signature version ${version}: ${name}`] = body; };

  check("create a bucket with object lock", () => visit(200, "createBucket", { ObjectLockEnabledForBucket: true, ObjectOwnership: "ObjectWriter" }));
  check("ACL, metadata, tags, encryption and legal hold take effect", async () => {
    const stored = { Metadata: { album: "a trip" }, ServerSideEncryption: "AES256", ObjectLockLegalHoldStatus: "ON", StorageClass: "STANDARD_IA" };
    if (version === 4) stored.CacheControl = "max-age=60";
    await visit(200, "putObject", { Key: "photo", ACL: "authenticated-read", Tagging: "a=b", ...stored }, "picture");
    const head = await call("headObject", { Key: "photo" });
    for (const name in stored) assert.deepEqual(head[name], stored[name]);
    assert.deepEqual((await call("getObjectTagging", { Key: "photo" })).TagSet, [{ Key: "a", Value: "b" }]);
    assert.equal((await call("getObjectAcl", { Key: "photo" })).Grants.length, 2);
  });
  check("copy", async () => {
    await visit(200, "copyObject", { Key: "copy", CopySource: `${Bucket}/photo` });
    assert.equal((await call("getObject", { Key: "copy" })).Body.toString(), "picture");
  });
  check("checksums are verified", async () => {
    const digest = (algorithm) => crypto.createHash(algorithm).update("right").digest("base64");
    for (const sum of [{ ContentMD5: digest("md5") }, { ChecksumSHA256: digest("sha256") }, ...(version === 4 ? [{ Body: "right" }] : [])]) {
      await visit(400, "putObject", { Key: "sum", ...sum }, "wrong");
      await visit(200, "putObject", { Key: "sum", ...sum }, "right");
    }
  });
}

require("../recording.cjs").run("aws-sdk", promises);
