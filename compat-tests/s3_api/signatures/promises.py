"""Requests signed by botocore. Each one must be accepted and have the intended effect.

Keys, values and headers are drawn from pieces that signers and servers are known to encode differently. The requests are counted as
they are sent, and retries are disabled, so a request that is rejected and then repeated cannot count as accepted.
"""

import http.client
import io
import os
import random
import urllib.parse

import boto3
import botocore
from botocore.config import Config

from clients import recording

BUCKET = os.environ["BUCKET"]
ENDPOINT = urllib.parse.urlsplit(os.environ["ENDPOINT"])
WANTED = int(os.environ.get("SIGNED_REQUESTS", "600"))
rng = random.Random(int(os.environ.get("SIGNED_SEED", "1")))
counted = {"requests": 0}

PIECES = (
    ["a", "B7", " ", "  ", "+", "++", "%", "%20", "%2F", "%25", "&", "=", "?", "#", ";", ":", "@", "$", ",", "!", "*", "'", "(", ")", "~"]
    + ["\\", "^", "`", "{", "}", "|", '"', "<", ">", "[", "]", "_", "-", ".", "..", "/", "//", "/./", "/../", "\t"]
    + ["ü", "u\u0308", "ß", "日本語", "п", "😀", "\u00a0", "\u200b", "\u202e", "é", "\ufb01"]
)
# Pieces that are valid in a header, which must be ASCII.
VISIBLE = [piece for piece in PIECES if piece.isascii() and piece != "\t"]


def client(version: str):
    config = Config(signature_version=version, retries={"max_attempts": 0}, s3={"addressing_style": "path"}, max_pool_connections=1)
    made = boto3.client("s3", endpoint_url=os.environ["ENDPOINT"], config=config)

    def count(**_):
        counted["requests"] += 1

    made.meta.events.register("before-send.s3", count)
    return made


v4 = client("s3v4")
v2 = client("s3")  # for URLs and forms; it also signs ordinary requests with Version 2


def words(pieces: list[str], most: int) -> str:
    return "".join(rng.choice(pieces) for _ in range(rng.randint(1, most)))


def key() -> str:
    # HTTP clients treat a key that consists only of dots as a directory.
    return "k" + words(PIECES, 12)


def many(name: str) -> dict:
    """Up to forty values, some of them empty."""
    return {f"{name}-{number}": rng.choice(["", words(VISIBLE, 6).strip()]) for number in range(rng.choice([0, 1, 3, 40]))}


def whole(s3, name: str) -> bytes:
    return s3.get_object(Bucket=BUCKET, Key=name)["Body"].read()


def objects(s3) -> None:
    name, body = key(), rng.randbytes(rng.choice([0, 1, 1000]))
    metadata = many("m")
    tags = {words(["a", " ", "+", "=", "ü", "/", ":", "@"], 4).strip() or "a": words(["b", " ", "+", "-", "ß"], 4) for _ in range(2)}
    s3.put_object(Bucket=BUCKET, Key=name, Body=body, Metadata=metadata, Tagging=urllib.parse.urlencode(tags), ContentType="text/plain; a=b,  c")
    got = s3.get_object(Bucket=BUCKET, Key=name)
    assert (got["Body"].read(), got["Metadata"].keys()) == (body, metadata.keys()), name
    assert {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=BUCKET, Key=name)["TagSet"]} == tags, tags
    copy = key()
    s3.copy_object(Bucket=BUCKET, Key=copy, CopySource={"Bucket": BUCKET, "Key": name})
    assert whole(s3, copy) == body, copy
    s3.delete_object(Bucket=BUCKET, Key=copy)


def listings(s3) -> None:
    name = key()
    s3.put_object(Bucket=BUCKET, Key=name, Body=b"")
    for begin in (name, name[: rng.randint(1, len(name))]):
        page = s3.list_objects_v2(Bucket=BUCKET, Prefix=begin, MaxKeys=1000, StartAfter="", FetchOwner=rng.random() < 0.5)
        assert name in [found["Key"] for found in page.get("Contents", [])], (begin, name)
    s3.list_objects_v2(Bucket=BUCKET, Delimiter=rng.choice(PIECES), StartAfter=key())
    s3.list_object_versions(Bucket=BUCKET, Prefix=name, KeyMarker="", Delimiter="")
    gone = s3.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": name}, {"Key": "k"}], "Quiet": False})
    assert name in [one["Key"] for one in gone["Deleted"]], name


class Stream:
    """The length is unknown, so the checksum is sent in a trailer."""

    def __init__(self, body: bytes) -> None:
        self.read = io.BytesIO(body).read


def uploads(s3) -> None:
    name, body = key(), rng.randbytes(3000)
    upload = s3.create_multipart_upload(Bucket=BUCKET, Key=name, Metadata=many("m"), ContentDisposition=words(VISIBLE, 5))["UploadId"]
    one = {"Bucket": BUCKET, "Key": name, "UploadId": upload}
    part = s3.upload_part(**one, PartNumber=1, Body=body)
    s3.complete_multipart_upload(**one, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    assert whole(s3, name) == body, name
    s3.delete_object(Bucket=BUCKET, Key=name)


def chunks(s3) -> None:
    name, body = key(), rng.randbytes(rng.choice([1, 3000, 70000]))
    s3.upload_fileobj(Stream(body), BUCKET, name, ExtraArgs={"Metadata": many("m")})
    assert whole(s3, name) == body, name
    s3.delete_object(Bucket=BUCKET, Key=name)


def visit(method: str, url: str, body: bytes | None = None, headers: dict | None = None) -> bytes:
    """Sends a URL unmodified; other libraries remove `/../` from it."""
    connection = (http.client.HTTPSConnection if ENDPOINT.scheme == "https" else http.client.HTTPConnection)(ENDPOINT.netloc, timeout=60)
    target = url.split(ENDPOINT.netloc, 1)[1]
    connection.request(method, target, body, headers or {})
    answer = connection.getresponse()
    said = answer.read()
    connection.close()
    counted["requests"] += 1
    assert answer.status < 300, (answer.status, said[:300], method, target)
    return said


def urls(s3) -> None:
    name, body = key(), rng.randbytes(100)
    one = {"Bucket": BUCKET, "Key": name}

    def link(call: str, **more) -> str:
        return s3.generate_presigned_url(call, Params={**one, **more}, ExpiresIn=rng.choice([60, 604800]))

    kind = {"Content-Type": "text/x; a=b"}
    visit("PUT", link("put_object", ContentType=kind["Content-Type"]), body, kind)
    assert visit("GET", link("get_object")) == body, name
    visit("HEAD", link("head_object"))
    answer = link("get_object", ResponseContentDisposition=words(VISIBLE, 8), ResponseContentType="a/b", ResponseCacheControl="")
    assert visit("GET", answer) == body, name
    visit("DELETE", link("delete_object"))


def forms(s3) -> None:
    name, body = "k" + words(["a", " ", "+", "ü", "日", "&", "/"], 6), rng.randbytes(100)
    form = s3.generate_presigned_post(BUCKET, name, Fields={"x-amz-meta-a": "b c"}, Conditions=[{"x-amz-meta-a": "b c"}], ExpiresIn=60)
    parts = [f'--X\r\nContent-Disposition: form-data; name="{field}"\r\n\r\n{value}\r\n'.encode() for field, value in form["fields"].items()]
    parts += [b'--X\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n', body, b"\r\n--X--\r\n"]
    visit("POST", form["url"], b"".join(parts), {"Content-Type": "multipart/form-data; boundary=X"})
    assert whole(s3, name) == body, name
    s3.delete_object(Bucket=BUCKET, Key=name)


def accepted(*ways) -> None:
    """Runs each of these in turn until their share of the requests has been sent."""
    enough = counted["requests"] + WANTED // 4
    while counted["requests"] < enough:
        for way, s3 in ways:
            way(s3)


def requests_with_odd_names_and_values_are_accepted():
    accepted((objects, v4), (listings, v4))


def uploads_in_parts_and_in_chunks_are_accepted():
    accepted((uploads, v4), (chunks, v4))


def presigned_urls_and_forms_are_accepted():
    accepted((urls, v4), (forms, v4), (urls, v2), (forms, v2))


def requests_of_version_2_are_accepted():
    accepted((objects, v2), (listings, v2), (uploads, v2))


def none_of_them_left_anything_but_objects():
    print(f"  {counted['requests']} signed requests")
    assert counted["requests"] >= WANTED
    for page in v4.get_paginator("list_objects_v2").paginate(Bucket=BUCKET):
        for one in page.get("Contents", []):
            v4.delete_object(Bucket=BUCKET, Key=one["Key"])
    v4.delete_bucket(Bucket=BUCKET)


v4.create_bucket(Bucket=BUCKET)
PROMISES = [
    requests_with_odd_names_and_values_are_accepted, uploads_in_parts_and_in_chunks_are_accepted, presigned_urls_and_forms_are_accepted,
    requests_of_version_2_are_accepted, none_of_them_left_anything_but_objects,
]

recording.run("signatures", "botocore " + botocore.__version__, PROMISES)
