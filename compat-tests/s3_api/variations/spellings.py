"""The other ways in which a client may write a request."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from email.utils import parsedate_to_datetime
from functools import partial
from typing import Any
from urllib.parse import quote

from .client import BASIC_TIME, Request
from .samples import Sample

Change = Callable[[Request], Request]
NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
DATES = {
    "HTTP": "%a, %d %b %Y %H:%M:%S GMT",
    "one-digit day": "%a, %-d %b %Y %H:%M:%S GMT",
    "one-digit hour": "%a, %d %b %Y %-H:%M:%S GMT",
    "HTTP fraction": "%a, %d %b %Y %H:%M:%S.000 GMT",
    "upper-case month": "%^a, %d %^b %Y %H:%M:%S GMT",
    "UTC": "%a, %d %b %Y %H:%M:%S UTC",
    "+0000": "%a, %d %b %Y %H:%M:%S +0000",
    "no weekday": "%d %b %Y %H:%M:%S GMT",
    "RFC 850": "%A, %d-%b-%y %H:%M:%S GMT",
    "asctime": "%a %b %e %H:%M:%S %Y",
    "ISO": "%Y-%m-%dT%H:%M:%SZ",
    "ISO milliseconds": "%Y-%m-%dT%H:%M:%S.000Z",
    "ISO nanoseconds": "%Y-%m-%dT%H:%M:%S.000000000Z",
    "ISO +00:00": "%Y-%m-%dT%H:%M:%S+00:00",
    "ISO +0000": "%Y-%m-%dT%H:%M:%S+0000",
    "ISO basic": BASIC_TIME,
}
WORDS = {"true", "Enabled", "GOVERNANCE", "ON", "REPLACE", "AES256", "REDUCED_REDUNDANCY", "private", "url"}
# The names of SDK types, which some serializers use instead of the name of the element.
ROOTS = {
    "CompleteMultipartUpload": ["CompletedMultipartUpload", "MultipartUpload", "CompleteMultipartUploadRequest"],
    "LifecycleConfiguration": ["BucketLifecycleConfiguration"],
    "Retention": ["ObjectLockRetention"],
    "LegalHold": ["ObjectLockLegalHold"],
    "Delete": ["DeleteRequest"],
}
# What a serializer adds when it writes every field of its type.
OPTIONAL = {
    "Part": ["<Size>10</Size>", "<LastModified>2023-05-04T09:00:00Z</LastModified>", "<ChecksumCRC32/><ChecksumSHA1/>"],
    "VersioningConfiguration": ["<MfaDelete/>", "<MfaDelete>Disabled</MfaDelete>", "<MFADelete>Disabled</MFADelete>"],
    "ApplyServerSideEncryptionByDefault": ["<KMSMasterKeyID/>"],
}
EXTRA_HEADERS = [
    ("x-unknown", "1"),
    ("x-amz-unknown", "1"),
    ("x-amz-request-payer", "requester"),
    ("x-amz-security-token", ""),
    ("x-amz-expected-bucket-owner", ""),
    ("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
    ("content-type", "application/x-www-form-urlencoded"),
    ("content-encoding", "aws-chunked"),
    ("accept", "application/json"),
]


@dataclass(eq=False)
class Variation:
    # A header, `?parameter`, `<Element>`, or `path`, `document` or `signature`.
    place: str
    form: str
    apply: Change
    # Leaves out what is at this place, which shows what a server does if it ignores the value.
    omit: Change | None = None


def forms(value: str) -> dict[str, str]:
    found = {"empty": ""}
    if value.endswith((" GMT", ":00Z")):
        time = parsedate_to_datetime(value) if value.endswith("GMT") else datetime.fromisoformat(value)
        found |= {f"date: {name}": time.strftime(form) for name, form in DATES.items()}
        found |= {"date: ISO +02:00": f"{time + timedelta(hours=2):%Y-%m-%dT%H:%M:%S}+02:00", "not a date": "0"}
    elif value.startswith('"'):
        found |= {"unquoted": value[1:-1], "quoted twice": f'"{value}"', "weak": f"W/{value}", "empty quotes": '""'}
        found |= {"first of a list": f'{value}, "b"', "last of a list": f'"", {value}', "one quote": value[:-1]}
    elif value == "*":
        found |= {"quoted": '"*"'}
    elif value.isdigit():
        found |= {"leading zero": f"0{value}", "plus": f"+{value}", "quoted": f'"{value}"', "decimal": f"{value}.0"}
    elif value.startswith("bytes="):
        found |= {"leading zero": re.sub(r"\d", r"0\g<0>", value), "spaced": value.replace("=", "= "), "upper case": value.upper(), "no unit": value[6:]}
    elif value in WORDS:
        found |= {"lower case": value.lower(), "upper case": value.upper(), "title case": value.title(), "quoted": f'"{value}"'}
        found |= {"digit": "1"} if value == "true" else {}
    elif value.startswith("/read"):
        found |= {"no slash": value[1:], "encoded": quote(value, safe=""), "null version": f"{value}?versionId=null", "empty version": f"{value}?versionId="}
    elif value.startswith("a=1"):
        found |= {"trailing separator": f"{value}&", "encoded": value.replace("a", "%61"), "no value": f"{value}&c"}
    elif value == "gzip":
        found |= {"after aws-chunked": "aws-chunked,gzip", "before aws-chunked": "gzip,aws-chunked"}
    elif "," in value:
        found |= {"spaced": value.replace(",", ", "), "trailing separator": f"{value},"}
    elif not value:
        found |= {"with a value": "true"}
    return {name: form for name, form in found.items() if form != value}


def setting(**fields: Any) -> Change:
    return partial(replace, **fields)


def entry(table: str, name: str, value: str | None) -> Change:
    """Sets or removes a header or a parameter."""
    return lambda request: setting(**{table: {key: one for key, one in (getattr(request, table) | {name: value}).items() if one is not None}})(request)


def edit(pattern: str, replacement: str, count: int = 1) -> Change:
    return lambda request: replace(request, body=re.sub(pattern, replacement, request.body, count=count))


def of_values(request: Request) -> Iterator[Variation]:
    for table, mark in (("headers", ""), ("query", "?")):
        for name, value in getattr(request, table).items():
            omit = entry(table, name, None)
            yield Variation(mark + name, "plain", setting(), omit)
            yield Variation(mark + name, "repeated", setting(repeated=(name,)), omit)
            for form, text in (forms(value) | ({"very large": "9" * 12} if name.startswith("max-") else {})).items():
                yield Variation(mark + name, form, entry(table, name, text), omit)


def of_elements(body: str) -> Iterator[Variation]:
    for name, value in re.findall(r"<(\w+)>([^<]+)</", body):
        whole = f"<{name}>[^<]+</{name}>"
        texts = forms(value) | {"CDATA": f"<![CDATA[{value}]]>", "comment": f"<!-- c -->{value}"}
        if value in WORDS or value[0] in '"0123456789':
            texts |= {"padded": f"\n {value} ", "reference": f"&#{ord(value[0])};{value[1:]}"}
        for form, text in texts.items():
            yield Variation(f"<{name}>", form, edit(whole, f"<{name}>{text}</{name}>"), edit(whole, ""))
        yield Variation(f"<{name}>", "repeated", edit(whole, r"\g<0>\g<0>"))
        yield Variation(f"<{name}>", "moved", edit(rf"({whole})(<(\w+)>.*?</\3>)", r"\2\1"))
    for name in re.findall(r"<(\w+)>(?=<)", body):
        for form, child in {"unknown child": "<Comment>c</Comment>", **{one: one for one in OPTIONAL.get(name, [])}}.items():
            yield Variation(f"<{name}>", form, edit(f"</{name}>", rf"{child}\g<0>"))
        for form, attribute in {"namespace": f'xmlns="{NAMESPACE}"', "empty namespace": "xmlns=''", "other namespace": 'xmlns="urn:x"', "attribute": 'a="1"'}.items():
            yield Variation(f"<{name}>", form, edit(f"<{name}>", f"<{name} {attribute}>"))


def of_document(body: str) -> Iterator[Variation]:
    changes = {"BOM": setting(encoding="utf-8-sig"), "UTF-16": setting(encoding="utf-16"), "blank lines": edit(r"(?s).+", "\r\n\\g<0>\n\n")}
    if body.startswith("<"):
        root = body[1 : body.index(">")]
        changes |= {f"declared {name}": edit("^", f"<?xml version='1.0' encoding='{name}' standalone='yes'?>\n") for name in ("UTF-8", "utf8", "ISO-8859-1")}
        changes |= {f"root {name}": edit(rf"\b{root}\b", name, 0) for name in [*ROOTS.get(root, []), "Request"]}
        changes |= {"indented": edit(r">(<\w)", ">\r\n\t\\1", 0), "spaces in tags": edit(r"(\w)>", r"\1 >", 0), "comment": edit("^", "<!-- c -->")}
        changes |= {"DOCTYPE": edit("^", f"<!DOCTYPE {root}>"), "trailing NUL": edit("$", "\0")}
        changes["prefixes"] = lambda request: edit(r"<s3:\w+", rf'\g<0> xmlns:s3="{NAMESPACE}"')(edit(r"(</?)(\w)", r"\1s3:\2", 0)(request))
    return (Variation("document", form, change) for form, change in changes.items())


def of_request(request: Request, operation: str) -> Iterator[Variation]:
    for name, value in EXTRA_HEADERS:
        if name not in request.headers:
            yield Variation(name, "added" if value else "empty", entry("headers", name, value))
    for name in ("x-id", "unknown"):
        yield Variation(f"?{name}", "added", entry("query", name, operation))
    for name, form in (("date", "ISO basic"), ("date", "HTTP"), ("date", "+0000"), ("x-amz-date", "HTTP")):
        yield Variation("signature", f"{name}: {form}", setting(signed_at=(name, DATES[form])))
    if request.path.count("/") == 1:
        yield Variation("path", "trailing slash", setting(path=f"{request.path}/"))
    yield Variation("path", "leading slash", setting(path=f"/{request.path}"))


def variations(sample: Sample) -> list[Variation]:
    request = sample.request
    found = [*of_values(request), *of_request(request, sample.operation)]
    if request.body.startswith(("<", "{")):
        found += [*of_elements(request.body), *of_document(request.body)]
    return [one for one in found if sample.focus in ("", one.place)]
