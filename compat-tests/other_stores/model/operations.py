"""Random operations on a bucket. A store may reject one, which then changes nothing."""

import base64
import hashlib
import json
from random import Random

from other_stores.model.state import listed
from other_stores.model.stores import Bucket

KEYS = ["a1", "a2", "b/1", "b/2"]
BYPASS = {"x-amz-bypass-governance-retention": "true"}
CUSTOMER_KEY = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": base64.b64encode(bytes(32)).decode(),
    "x-amz-server-side-encryption-customer-key-md5": base64.b64encode(hashlib.md5(bytes(32)).digest()).decode(),
}
ENCRYPTION = (
    "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
    "</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
)


def lock_configuration(rule: str = "") -> str:
    return f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"


def tagging(key: str, value: str) -> str:
    return f"<Tagging><TagSet><Tag><Key>{key}</Key><Value>{value}</Value></Tag></TagSet></Tagging>"


class Operations:
    def __init__(self, bucket: Bucket, random: Random, has_lock: bool, log: list[str]) -> None:
        self.bucket, self.random, self.has_lock, self.log = bucket, random, has_lock, log
        # Retentions only grow, unless `shorten_retention` is called.
        self.year = 2040

    def call(self, method: str, path: str, body: str = "", headers: dict[str, str] | None = None) -> None:
        response = self.bucket.call(method, path, body, headers)
        self.log.append(f"{method} {path} {body} {headers or ''}: {response.status} {response.headers.get('x-amz-version-id', '')}")

    def token(self) -> str:
        return f"token{self.random.randrange(10**6)}"

    def until(self) -> str:
        self.year += 1
        return f"{self.year}-01-01T00:00:00Z"

    def version(self, may_be_marker: bool = False) -> str:
        """A path that ends with `?` or `&`."""
        found = [f"/{key}?versionId={it.id}&" for key, it in listed(self.bucket) if may_be_marker or it.body is not None]
        return self.random.choice(found or ["/missing?"])

    def put(self) -> None:
        options = [{"x-amz-meta-color": self.token(), "cache-control": "no-cache"}, {"x-amz-tagging": "copy=yes"}, {"x-amz-server-side-encryption": "AES256"}]
        if self.has_lock:
            options += [{"x-amz-object-lock-legal-hold": "ON"}, {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": self.until()}]
        headers = {"content-type": "text/plain"} | {name: value for option in options if self.random.random() < 0.25 for name, value in option.items()}
        # Equal contents are the hardest to tell apart.
        key, body = self.random.choice(KEYS), self.random.choice(["same", self.token()])
        if self.random.random() < 0.9:
            self.call("PUT", f"/{key}", body, headers)
            return
        upload = self.bucket.must("POST", f"/{key}?uploads", "", headers).elements("UploadId")[0].text
        etag = self.bucket.must("PUT", f"/{key}?partNumber=1&uploadId={upload}", body).headers["etag"]
        self.call("POST", f"/{key}?uploadId={upload}", f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>")

    def delete_key(self) -> None:
        self.call("DELETE", f"/{self.random.choice(KEYS)}")

    def delete_version(self) -> None:
        self.call("DELETE", self.version(may_be_marker=True)[:-1], "", BYPASS if self.has_lock else {})

    def change_tags(self) -> None:
        document = self.random.choice(["", tagging("copy", "yes"), tagging("other", self.token())])
        self.call("PUT" if document else "DELETE", self.version() + "tagging", document)

    def change_lock(self) -> None:
        if self.random.random() < 0.5:
            self.call("PUT", self.version() + "legal-hold", f"<LegalHold><Status>{self.random.choice(['ON', 'OFF'])}</Status></LegalHold>")
        else:
            self.call("PUT", self.version() + "retention", f"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{self.until()}</RetainUntilDate></Retention>")

    def shorten_retention(self) -> None:
        self.call("PUT", self.version() + "retention", "<Retention></Retention>", BYPASS)

    def put_with_customer_key(self) -> None:
        self.call("PUT", f"/{self.random.choice(KEYS)}", self.token(), CUSTOMER_KEY)

    def change_ttl(self) -> None:
        if self.bucket.http:
            path = f"/{self.random.choice(KEYS)}?ttl={self.random.choice(['2h', '9d', 'never'])}"
            self.log.append(f"PATCH {path}: {self.bucket.key_value('PATCH', path).status}")

    def change_object(self) -> None:
        kinds = [self.put] * 5 + [self.delete_key, self.delete_version, self.change_tags] * 2 + [self.change_lock] * 2 * self.has_lock
        self.random.choice(kinds)()

    def policy(self, actions: list[str]) -> str:
        resources = {"s3:GetObject": f"{self.bucket.name}/{self.random.choice(['', 'a'])}*", "s3:ListBucket": self.bucket.name}
        grant = {"Effect": "Allow", "Principal": {"AWS": ["*"]}}
        statements = [{"Sid": self.token(), **grant, "Action": [action], "Resource": [f"arn:aws:s3:::{resources[action]}"]} for action in actions]
        return json.dumps({"Version": "2012-10-17", "Statement": statements})

    def lifecycle(self) -> str:
        # Only MinIO accepts several rules of the older form with one prefix.
        selection = self.random.choice(["<Prefix></Prefix>", "<Filter><Prefix>a</Prefix></Filter>"])
        actions = [f"<Expiration><Days>{self.random.randrange(30, 90)}</Days></Expiration>"]
        actions += ["<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration>"] * self.random.randrange(2)
        rules = (f"<Rule><ID>{self.token()}</ID><Status>Enabled</Status>{selection}{action}</Rule>" for action in actions)
        return f"<LifecycleConfiguration>{''.join(rules)}</LifecycleConfiguration>"

    def change_setting(self) -> None:
        flags = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"]
        block = "".join(f"<{flag}>{self.random.choice(['true', 'true', 'false'])}</{flag}>" for flag in flags)
        documents = {
            "policy": self.policy(["s3:GetObject", "s3:ListBucket"][: self.random.randrange(1, 3)]),
            "publicAccessBlock": f"<PublicAccessBlockConfiguration>{block}</PublicAccessBlockConfiguration>",
            "lifecycle": self.lifecycle(),
            "cors": f"<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>http://{self.token()}</AllowedOrigin></CORSRule></CORSConfiguration>",
            "tagging": tagging("team", self.token()),
            "website": f"<WebsiteConfiguration><IndexDocument><Suffix>{self.token()}</Suffix></IndexDocument></WebsiteConfiguration>",
            "encryption": ENCRYPTION,
        }
        # MinIO lacks the other settings.
        names = [*documents] if self.bucket.http else ["lifecycle", "tagging", "encryption"]
        name = self.random.choice([*names, "policy", "policy"])
        if self.random.random() < 0.65:
            self.call("PUT", f"?{name}", documents[name])
        else:
            self.call("DELETE", f"?{name}")

    def change_versioning(self) -> None:
        self.call("PUT", "?versioning", f"<VersioningConfiguration><Status>{self.random.choice(['Enabled', 'Suspended'])}</Status></VersioningConfiguration>")

    def change_default_retention(self) -> None:
        rule = f"<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>{self.random.randrange(1, 9)}</Days></DefaultRetention></Rule>"
        self.call("PUT", "?object-lock", lock_configuration(self.random.choice(["", rule])))

    def publish_object(self) -> None:
        self.call("PUT", "?ownershipControls", "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>")
        self.call("PUT", self.version() + "acl", "", {"x-amz-acl": "public-read"})
