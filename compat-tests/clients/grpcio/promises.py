"""Tests minikv with the official Python gRPC client. Each function below is one check; its name is printed with the result."""

import base64
import os
import pathlib
import subprocess
import sys

import grpc
from minikv import kv_pb2 as kv
from minikv.kv_pb2_grpc import KeyValueStub

from clients import recording

BUCKET = "kv"
MANUAL = pathlib.Path(__file__).parents[3] / "docs/reference/kv-api.md"
WORK = pathlib.Path(os.environ["WORK"])
scheme, address = os.environ["HTTP_ENDPOINT"].split("://")
pair = f"{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"
key = [("authorization", "Basic " + base64.b64encode(pair.encode()).decode())]


def channel(**options: int) -> grpc.Channel:
    named = [(f"grpc.{name}", value) for name, value in options.items()]
    if scheme == "http":
        return grpc.insecure_channel(address, options=named)
    ca = pathlib.Path(os.environ["CA"]).read_bytes()
    return grpc.secure_channel(address, grpc.ssl_channel_credentials(ca), options=named)


store = KeyValueStub(channel())


def refused(call, request) -> grpc.RpcError:
    try:
        call(request, metadata=key)
    except grpc.RpcError as error:
        return error
    raise AssertionError("the call unexpectedly succeeded")


def the_example_of_the_manual_works_as_written():
    code, rest = MANUAL.read_text(encoding="utf-8").split("```python\n")[1].split("```", 1)
    expected = rest.split("```text\n")[1].split("```")[0]
    plain = 'grpc.insecure_channel("127.0.0.1:9001")'
    assert plain in code
    here = f'grpc.insecure_channel("{address}")'
    if scheme == "https":
        here = f'grpc.secure_channel("{address}", grpc.ssl_channel_credentials(open("{os.environ["CA"]}", "rb").read()))'
    example = WORK / "example.py"
    example.write_text(code.replace(plain, here), encoding="utf-8")
    ran = subprocess.run([sys.executable, example], capture_output=True, text=True, check=False)
    assert ran.stdout == expected, ran.stdout + ran.stderr


def any_bytes_come_back():
    value = bytes(range(256)) * 1024
    made = store.Put(kv.PutRequest(key=f"{BUCKET}/grpcio/bytes", value=value), metadata=key)
    got = store.Get(kv.GetRequest(key=f"{BUCKET}/grpcio/bytes"), metadata=key)
    assert (got.value, got.revision) == (value, made.revision)


def a_missing_key_is_not_found():
    error = refused(store.Get, kv.GetRequest(key=f"{BUCKET}/grpcio/none"))
    assert error.code() == grpc.StatusCode.NOT_FOUND, error
    assert dict(error.trailing_metadata())["minikv-code"] == "NoSuchKey"


def several_keys_are_written_together_or_not_at_all():
    names = [f"{BUCKET}/grpcio/txn-{number}" for number in range(3)]
    checks = [kv.Check(key=name, condition=kv.Condition(be_present=False)) for name in names]
    writes = [kv.Write(put=kv.Write.Put(key=name, value=b"1")) for name in names]
    request = kv.TransactRequest(checks=checks, writes=writes)
    assert len(store.Transact(request, metadata=key).revisions) == 3
    error = refused(store.Transact, request)
    assert error.code() == grpc.StatusCode.FAILED_PRECONDITION, error
    for name in names:
        store.Delete(kv.DeleteRequest(key=name), metadata=key)


def long_values_need_a_client_that_takes_them():
    name, value = f"{BUCKET}/grpcio/long", b"v" * (8 << 20)
    store.Put(kv.PutRequest(key=name, value=value), metadata=key)
    assert refused(store.Get, kv.GetRequest(key=name)).code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    with channel(max_receive_message_length=16 << 20) as wide:
        assert KeyValueStub(wide).Get(kv.GetRequest(key=name), metadata=key).value == value


def watch_has_values_and_get_has_the_remaining_ttl():
    name = f"{BUCKET}/grpcio/lease"
    after = store.Range(kv.RangeRequest(bucket=BUCKET), metadata=key).watch
    store.Put(kv.PutRequest(key=name, value=b"mine", ttl_ms=600_000), metadata=key)
    pages = store.WatchValues(kv.WatchRequest(bucket=BUCKET, prefix="grpcio/lease", after=after), metadata=key, timeout=60)
    assert next(event for page in pages for event in page.events).value == b"mine"
    pages.cancel()
    _, call = store.Get.with_call(kv.GetRequest(key=name), metadata=key)
    assert 0 < int(dict(call.initial_metadata())["minikv-ttl-ms"]) <= 600_000


recording.run(
    "grpcio",
    grpc.__version__,
    [
        any_bytes_come_back,
        watch_has_values_and_get_has_the_remaining_ttl,
        a_missing_key_is_not_found,
        several_keys_are_written_together_or_not_at_all,
        long_values_need_a_client_that_takes_them,
        the_example_of_the_manual_works_as_written,
    ],
)
