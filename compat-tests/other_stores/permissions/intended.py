"""The differences that are intended. Each name is a row of the table in docs/reference/minio.md."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from fnmatch import fnmatchcase

from .accounts import Caller
from .client import Request
from .generate import Statement


@dataclass
class Difference:
    caller: Caller
    request: Request
    # minikv's decision.
    is_allowed: bool
    # The statements without which the servers would agree, and those of the key or session.
    statements: list[Statement]
    is_signed_in_to_minio: bool = True

    def covers(self, effect: str, action: str) -> bool:
        return any(
            any(fnmatchcase(f"s3:{action}", pattern) for pattern in one.get("Action") or one["NotAction"]) == ("Action" in one)
            for one in self.statements
            if one["Effect"] == effect
        )

    def withholds(self, action: str) -> bool:
        return not self.is_allowed and (self.covers("Deny", action) or not self.grants(action))

    def grants(self, action: str) -> bool:
        own = [one for one in self.statements if one not in self.caller.restriction]
        return Difference(self.caller, self.request, self.is_allowed, own).covers("Allow", action)

    def has_condition(self, *words: str, effect: str = "") -> bool:
        return any(all(word in json.dumps(one.get("Condition")) for word in words) for one in self.statements if effect in ("", one["Effect"]))

    def __str__(self) -> str:
        caller, user = self.caller, self.caller.user
        names = [holder.name + ("" if holder.enabled else " (disabled)") for holder in [user, *user.groups]]
        decision = f"only minikv {'allows' if self.is_allowed else 'denies'} {self.request}"
        return "\n  ".join([decision, f"{caller.kind} of {caller.source} user {' in '.join(names)}", *map(json.dumps, self.statements)])


def is_version_action(it: Difference) -> bool:
    if "versions" in it.request.query:
        return it.withholds("ListBucketVersions") and (it.covers("Deny", "ListBucketVersions") or any("NotAction" in one for one in it.statements))
    if it.request.method != "DELETE" or "versionId" not in it.request.query:
        return False
    if it.is_allowed:
        return not it.grants("DeleteObject") and it.grants("DeleteObjectVersion")
    return not it.grants("DeleteObjectVersion") and any("NotAction" in one for one in it.statements)


def lacks_one_version_action(it: Difference) -> bool:
    """Whether the request meets a statement with only the general action, or only the version action."""
    if "versions" in it.request.query:
        general, specific = "ListBucket", "ListBucketVersions"
    elif it.request.method == "DELETE" and "versionId" in it.request.query:
        general, specific = "DeleteObject", "DeleteObjectVersion"
    elif "versionId" in it.request.query:
        general, specific = "GetObject", "GetObjectVersion"
    else:
        # In MinIO, GetObjectVersion also covers the current version.
        is_read = (it.request.path.endswith("/kept") and not it.request.query) or "x-amz-copy-source" in it.request.headers
        effect = "Deny" if it.is_allowed else "Allow"
        return is_read and it.covers(effect, "GetObjectVersion") and not it.covers(effect, "GetObject")
    return any(it.covers(effect, general) != it.covers(effect, specific) for effect in ("Allow", "Deny"))


def depends_on_missing_key(it: Difference) -> bool:
    """Whether a condition tests a key that the request lacks, and MinIO has its own rule for that."""
    request = it.request
    is_missing = {"aws:Referer": "referer" not in request.headers, "s3:versionid": "versionId" not in request.query}
    is_missing |= dict.fromkeys(["aws:username", "aws:userid", "s3:authType"], True)
    if any(it.has_condition(f'"{key}"') for key in is_missing if is_missing[key]):
        return True
    is_missing = {"s3:prefix": "prefix" not in request.query, "s3:max-keys": "max-keys" not in request.query}
    return any(it.has_condition(key, operator) for key in is_missing if is_missing[key] for operator in (":StringNot", "NumericNot"))


INTENDED: dict[str, Callable[[Difference], bool]] = {
    "Disabled groups": lambda it: it.is_allowed and any(not group.enabled for group in it.caller.user.groups),
    "Sign-in with OpenID Connect": lambda it: not it.is_signed_in_to_minio and any(one["Effect"] == "Deny" and "NotAction" in one for one in it.statements),
    "Local groups": lambda it: it.caller.source == "local" and bool(it.caller.user.groups) and it.has_condition("aws:groups"),
    "Uploads with tags": lambda it: "x-amz-tagging" in it.request.headers and it.withholds("PutObjectTagging"),
    "Version actions": is_version_action,
    "Variables without a value": lambda it: not it.is_allowed and it.caller.user.name != "id-1" and it.has_condition("StringNot", "${jwt:", effect="Allow"),
}

INTENDED_FOR_ANONYMOUS: dict[str, Callable[[Difference], bool]] = {
    "Uploads with tags": INTENDED["Uploads with tags"],
    "Versions in bucket policies": lacks_one_version_action,
    "Conditions in bucket policies": depends_on_missing_key,
    "Variables without a value": lambda it: not it.is_allowed and it.has_condition("StringNot", "${aws:username}", effect="Allow"),
}
