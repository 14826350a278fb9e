"""The differences that are intended. Each name is a row of the table in docs/reference/s3.md."""

import re
from typing import NamedTuple


class Difference(NamedTuple):
    """A verdict says what a server did:

    * a status: it responded with this, and changed nothing;
    * `same`: what it does without the variation;
    * `ignored`: what it does without the header, parameter or element;
    * `other`: anything else.
    """

    operation: str
    place: str
    form: str
    minio: str
    minikv: str


# Regular expressions, each of which must match its whole field.
Rule = Difference
ANY, WRITES = r"\w+", r"(Put|Copy|Upload|Create|Complete|Abort|Delete)\w+"
SETTINGS = "PutBucket(Lifecycle|Encryption|Versioning)|PutObject(Retention|LegalHold|LockConfiguration)|CreateBucket"
MATCH, NONE_MATCH, SINCE = (f"(x-amz-copy-source-)?if-{name}" for name in ("match", "none-match", "(un)?modified-since"))
ELEMENT, NUMBERS = r"<\w+>", "<(Days|NoncurrentDays|ObjectSizeLessThan|PartNumber)>"
ETAGS = "plain|repeated|unquoted|quoted twice|one quote|weak|empty quotes|(first|last) of a list"

INTENDED = {
    "Empty condition, ID, checksum header or protection on a write; empty expected owner": [
        Rule(WRITES, f"{MATCH}|{NONE_MATCH}|{SINCE}", "empty", "same|ignored", "400"),
        Rule(WRITES, r"\?versionId|x-amz-(checksum-crc32|bucket-object-lock-enabled)", "empty", "same|ignored", "400"),
        Rule(ANY, "x-amz-expected-bucket-owner", "empty", "same", "400"),
        Rule("PutObject", "x-amz-object-lock-legal-hold", "empty", "other", "400"),
        Rule("CopyObject|UploadPartCopy", "x-amz-copy-source", "empty version", "same", "400"),
        Rule("AbortMultipartUpload", r"\?uploadId", "empty", "ignored", "400"),
        Rule("DeleteObjects", "<VersionId>", "empty", "same", "other"),
        Rule("PutBucketLifecycle", "<ObjectSizeLessThan>|<ExpiredObjectDeleteMarker>", "empty", "ignored|other", "400"),
    ],
    "Write condition that cannot be evaluated": [
        Rule("CopyObject|UploadPartCopy", SINCE, "not a date", "same|ignored", "400"),
        Rule("PutObject", "if-unmodified-since", "plain|repeated|date: .*|not a date", "same", "400"),
    ],
    "`If-Match` on a delete, or on a PUT of a new key": [
        Rule("DeleteObject", "if-match", ETAGS, "same", "412"),
        Rule("PutObject", "if-match", ETAGS, "same", "404"),
    ],
    "List of ETags, weak ETag, or quoted `*`": [
        Rule(ANY, MATCH, "(first|last) of a list", "412", "same"),
        Rule(ANY, NONE_MATCH, "(first|last) of a list|weak|quoted", "ignored|same", "304|412"),
    ],
    "Unknown XML element or attribute in a setting or a deletion": [
        Rule(f"{SETTINGS}|DeleteObjects", ELEMENT, "unknown child|attribute", "same", "400"),
    ],
    "Invalid ACL, legal hold or listing option": [
        Rule("PutObject|CreateMultipartUpload", "x-amz-acl", "quoted", "same", "400"),
        Rule("PutObject", "x-amz-object-lock-legal-hold", "quoted", "other", "400"),
        Rule("ListObjectsV2", r"\?(list-type|fetch-owner)", "leading zero|plus|quoted|decimal", "ignored", "400"),
    ],
    "Repeated content type, MD5, copy source or tags": [
        Rule(WRITES, "content-(type|md5)|x-amz-(copy-source|tagging)", "repeated", "same|other", "400"),
    ],
    "`Expires` in another format": [
        Rule("PutObject|CreateMultipartUpload", "expires", "date: .*|not a date", "same|ignored", "other"),
    ],
    "Other date formats, encodings, case, padding and repetition": [
        Rule(ANY, SINCE, "date: (UTC|.0000|no weekday|RFC 850|asctime|ISO.*)", "ignored", "304|412"),
        Rule(ANY, "<(RetainUntil)?Date>|x-amz-object-lock-retain-until-date", "date: .*", "400", "same"),
        Rule(ANY, "signature", "(x-amz-)?date: (HTTP|.0000)", "400", "same"),
        Rule("DeleteObjects", "signature", "(x-amz-)?date: (HTTP|.0000)", "other", "same"),
        Rule(ANY, "document", "UTF-16|declared (utf8|ISO-8859-1)", "400|500", "same"),
        Rule("PutBucketLifecycle", "<Key>|<Value>", "repeated", "400", "same"),
        Rule("PutObjectRetention", "document", "root ObjectLockRetention", "400", "same"),
        Rule("PutBucketPolicy", "document", "BOM", "400", "same"),
        Rule(ANY, ELEMENT, "quoted|padded|plus|weak", "400|500", "same"),
        Rule(ANY, "range|x-amz-object-attributes", "spaced", "ignored|400", "same"),
        Rule("ListObjectsV2", r"\?fetch-owner", "upper case|title case|digit", "ignored", "same"),
        Rule("PutObjectAcl", "x-amz-acl", "upper case|title case", "501", "same"),
        Rule(ANY, r"content-disposition|expires|x-amz-storage-class|\?response-content-type", "repeated", "ignored|other", "same"),
    ],
    "Request that both reject": [
        Rule(ANY, NUMBERS, "decimal", "500", "400"),
        Rule("GetObject", r"\?partNumber", "quoted|decimal", "500", "400"),
        Rule("PutBucketLifecycle", "<LifecycleConfiguration>", "unknown child", "500", "400"),
        Rule("PutBucketLifecycle|PutBucketVersioning|PutObjectTagging", "document", "root Request", "500", "400"),
        Rule("UploadPart(Copy)?|CompleteMultipartUpload|ListParts", r"\?uploadId", "empty", "404", "400"),
        Rule("PutObjectAcl", "x-amz-acl", "quoted", "501", "400"),
        Rule("DeleteObject", "x-amz-bypass-governance-retention", "empty", "400", "403"),
    ],
}


def explain(difference: Difference) -> tuple[str, Rule] | None:
    return next(((name, rule) for name, rules in INTENDED.items() for rule in rules if all(map(re.fullmatch, rule, difference))), None)
