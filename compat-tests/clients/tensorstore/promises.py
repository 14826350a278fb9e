"""Tests minikv with TensorStore, which stores Zarr arrays and uses the ETag `""` for a key that must not exist."""

import os
from importlib.metadata import version

import boto3  # type: ignore[import-untyped]
import tensorstore  # type: ignore[import-not-found,unused-ignore]

from clients import recording

BUCKET, ENDPOINT = os.environ["BUCKET"], os.environ["ENDPOINT"]
STORE = {"driver": "s3", "bucket": BUCKET, "endpoint": ENDPOINT, "aws_region": "us-east-1", "aws_credentials": {"type": "environment"}}
ARRAY = {"driver": "zarr3", "kvstore": STORE | {"path": "array/"}}
NEW_ARRAY = ARRAY | {"create": True, "schema": {"dtype": "int32", "domain": {"shape": [8, 8]}, "chunk_layout": {"chunk": {"shape": [4, 4]}}}}


def an_array_is_created_updated_and_read() -> None:
    boto3.client("s3", endpoint_url=ENDPOINT).create_bucket(Bucket=BUCKET)
    array = tensorstore.open(NEW_ARRAY).result()
    array[2:6, 2:6].write(1).result()
    array[0, 0].write(100).result()
    assert tensorstore.open(ARRAY).result().read().result().sum() == 116


def an_existing_array_is_not_created_again() -> None:
    try:
        tensorstore.open(NEW_ARRAY).result()
    except ValueError as error:
        assert "ALREADY_EXISTS" in str(error), error
    else:
        raise AssertionError("the array was replaced")


def a_stale_write_or_delete_changes_nothing() -> None:
    store = tensorstore.KvStore.open(STORE).result()
    absent = store.read("key").result().stamp.generation
    first = store.write("key", b"first", if_equal=absent).result().generation
    store.write("key", b"second", if_equal=first).result()
    for stale in (absent, first):
        for value in (b"stale", None):
            store.write("key", value, if_equal=stale).result()
        assert store.read("key", if_not_equal=stale).result().value == b"second"


recording.run("tensorstore", version("tensorstore"), [
    an_array_is_created_updated_and_read, an_existing_array_is_not_created_again, a_stale_write_or_delete_changes_nothing,
])
