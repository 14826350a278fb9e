"""Reads and writes return what was stored, and a write is applied once, whatever happens to its response."""

import os
import subprocess

from faults.accidents.cases import CASES, Case
from harness import HOST, free_port, until

from .fixture import Fixture, with_each_client
from .programs import PATIENCE, PROJECT_VARIABLE

ODD_NAMES = [".", "..", "../other/a", "a/../b", "a//b", "/a", "a/", " a b+c ", "%2F%", "a?b=c&d#e", "a\nb\r\t\x01", '"\\', "é☃😀\u2028", "__proto__", "x" * 1024]
CONDITION_FAILED = "ConditionFailed", "ConditionFailed"


@with_each_client
def any_key_and_any_value_round_trip(fixture: Fixture, language: str) -> None:
    kv = fixture.client(language)
    values = [b"", bytes(range(256)), "\ufeffé\0\r\n\u2028".encode(), b"\xed\xa0\x80"]
    kv("watch", key="kv/")
    stored = []
    for number, key in enumerate(sorted((f"kv/{name}" for name in ODD_NAMES), key=str.encode)):
        value = values[number % len(values)].hex()
        stored.append([key, value, kv("put", key=key, value=value, expect=False)])
        assert kv("get", key=key) == stored[-1] and kv("next")[:3] == ["put", key, value]
        assert stored[-1] in kv("range", key=key)
    assert kv("range", key="kv/") == kv("get_many", keys=["kv/absent", *(key for key, *_ in stored)]) == stored
    for key, value, _ in stored:
        revisions = kv("transact", put={key: f"{value}ff"})
        assert kv("get", key=key) == [key, f"{value}ff", revisions[key]]
        kv("delete", key=key)
        assert kv("get", key=key) is None
    assert kv("range", key="kv/") == []


@with_each_client
def ranges_include_every_page_and_large_values(fixture: Fixture, language: str) -> None:
    kv, keys, large = fixture.client(language), [f"kv/many/{number:04}" for number in range(2100)], "ab" * (3 << 20)
    fixture.fill([*keys, "kv/other"])
    item = [keys[1500], large, kv("put", key=keys[1500], value=large)]
    listed = kv("range", key="kv/many/")
    assert [key for key, *_ in listed] == keys and listed[1500] == item
    assert kv("get_many", keys=[keys[1500]]) == [item]


@with_each_client
def failed_condition_changes_nothing(fixture: Fixture, language: str) -> None:
    kv = fixture.client(language)
    old, new = kv("put", key="kv/a", value="01"), kv("put", key="kv/a", value="02", expect=True)
    for expect in old, False:
        assert kv.failure("put", key="kv/a", value="03", expect=expect) == CONDITION_FAILED
        assert kv.failure("transact", expect={"kv/a": expect}, put={"kv/b": "03"}, delete=["kv/a"]) == CONDITION_FAILED
    assert kv.failure("delete", key="kv/a", expect=old) == kv.failure("renew", key="kv/a", ttl=1, expect=old) == CONDITION_FAILED
    for missing in None, "":
        assert kv.failure("put", key="kv/a", value="03", expect=missing) == ("Error", "InvalidRequest")
        assert kv.failure("transact", expect={"kv/a": missing}, delete=["kv/a"]) == ("Error", "InvalidRequest")
    assert kv("range", key="kv/") == [["kv/a", "02", new]]


@with_each_client
def transaction_sets_and_renews_ttls(fixture: Fixture, language: str) -> None:
    kv = fixture.client(language)
    old = kv("transact", put={"kv/renewed": "01", "kv/deleted": "01"})
    kv("put", key="kv/put", value="01", ttl=0.5)
    kv("transact", expect=old, put={"kv/brief": "02", "kv/lasting": "02"}, delete=["kv/deleted"], ttl={"kv/brief": 0.5, "kv/renewed": 0.5})
    until("only the key without a TTL is left", lambda: [key for key, *_ in kv("range", key="kv/")] == ["kv/lasting"], 60)


@with_each_client
def write_whose_response_is_lost_is_applied_once(fixture: Fixture, language: str) -> None:
    proxy, kv = fixture.proxy(), fixture.client(language)
    proxy.loses_responses = True
    writes: dict[str, dict[str, object]] = {
        "put": {"key": "kv/a", "value": "01", "expect": False},
        "transact": {"expect": {"kv/a": True}, "delete": ["kv/a"], "put": {"kv/b": "01"}},
        "delete": {"key": "kv/b", "expect": True},
    }
    for call, arguments in writes.items():
        kv("connect", endpoints=[proxy.url, fixture.url], timeout=1)
        kv(call, **arguments)
    assert kv("range", key="kv/") == []


@with_each_client
def error_says_whether_the_write_may_be_applied(fixture: Fixture, language: str) -> None:
    closed, silent, denying, gateway = f"http://{HOST}:{free_port()}", fixture.proxy(), fixture.proxy(), fixture.proxy()
    silent.loses_responses = True
    denying.respond_with(403, '{"error": {"code": "AccessDenied", "message": "denied"}}')
    gateway.respond_with(502, "<html>Bad Gateway</html>")
    kv = fixture.client(language, closed, gateway.url, fixture.url)
    kv("put", key="kv/a", value="01", expect=False)
    for endpoints, retry_for, read_error, write_error in [
        ([closed], 0.5, "Unavailable", "Unavailable"),
        ([silent.url], 0.5, "Unavailable", "OutcomeUnknown"),
        ([gateway.url], 0.5, "Unavailable", "OutcomeUnknown"),
        ([closed, denying.url], 60, "Error", "Error"),
        ([silent.url, denying.url], 60, "Error", "OutcomeUnknown"),
    ]:
        for call, expected in ("get", read_error), ("put", write_error):
            kv("connect", endpoints=endpoints, timeout=1, retry_for=retry_for)
            assert (error := kv.failure(call, key="kv/a", value="02"))[0] == expected, (endpoints, call, error)


@with_each_client
def json_error_of_a_proxy_leaves_the_outcome_unknown(fixture: Fixture, language: str) -> None:
    gateway = fixture.proxy()
    kv = fixture.client(language, gateway.url, retry_for=0.5)
    for code in "504", '"GatewayTimeout"':
        gateway.respond_with(504, f'{{"error": {{"code": {code}, "message": "no response"}}}}')
        assert kv.failure("put", key="kv/a", value="01")[0] == "OutcomeUnknown"
    assert fixture.exists("kv/a")


@with_each_client
def failed_condition_is_not_trusted_after_the_idempotency_key_may_have_expired(fixture: Fixture, language: str) -> None:
    silent, forgetful = fixture.proxy(), fixture.proxy()
    silent.loses_responses, forgetful.response_delay = True, 3
    forgetful.respond_with(412, '{"error": {"code": "ConditionFailed", "message": "the key exists"}}')
    kv = fixture.client(language, silent.url, forgetful.url, timeout=60)
    kv.begin("put", key="kv/a", value="01", expect=False)
    until("the first attempt is applied", lambda: fixture.exists("kv/a"), 60, 0.05)
    silent.break_connections()
    until("the second attempt begins", lambda: forgetful.sockets, 60, 0.01)
    kv.skip_an_hour()
    assert (error := kv.finish_with_error())[0] == "OutcomeUnknown", error


@with_each_client
def read_gives_up_if_an_omitted_value_keeps_changing(fixture: Fixture, language: str) -> None:
    proxy = fixture.proxy()
    # Serves as the page, and as a value with another revision.
    proxy.respond_with(200, '{"items": [{"key": "kv/a", "revision": "0000000000000001"}]}')
    proxy.response_delay = 0.05
    kv = fixture.client(language, proxy.url, retry_for=0.5)
    assert kv.failure("range", key="kv/") == kv.failure("get_many", keys=["kv/a"]) == ("Unavailable", "NotDone")


def run_javascript(fixture: Fixture, body: str) -> None:
    """For calls that JSON cannot express."""
    program = f'import assert from "node:assert"; import {{ Client }} from "minikv-client"; const kv = new Client(); {body}'
    subprocess.run(["node", "--input-type=module", "-e", program], cwd=os.environ[PROJECT_VARIABLE], env=fixture.variables, timeout=PATIENCE, check=True)


def malformed_transaction_is_rejected(fixture: Fixture) -> None:
    run_javascript(
        fixture,
        """
        const put = { "kv/a": "1" };
        for (const part of [{ expect: undefined }, { expect: false }, { expect: new Map([["kv/a", true]]) }, { ttl: 30 }, { put: new Map([["kv/a", "1"]]) }]) {
          await assert.rejects(kv.transact({ put, delete: ["kv/b"], ...part }), TypeError);
        }
        """,
    )
    assert not fixture.exists("kv/a")


def put_stores_the_bytes_that_it_was_called_with(fixture: Fixture) -> None:
    run_javascript(
        fixture,
        """
        const buffer = Buffer.from("old"), written = kv.put("kv/a", buffer);
        buffer.write("new");
        await written;
        await assert.rejects(kv.put("kv/a", undefined), TypeError);
        assert.equal(String((await kv.get("kv/a")).value), "old");
        """,
    )


def client_can_be_closed_in_the_scope_of_a_lock(fixture: Fixture) -> None:
    run_javascript(fixture, 'await using lock = await kv.lock("kv/lock"); kv.close();')


for test in malformed_transaction_is_rejected, put_stores_the_bytes_that_it_was_called_with, client_can_be_closed_in_the_scope_of_a_lock:
    CASES.append(Case(test, "typescript", {}))


@with_each_client
def endpoint_with_credentials_is_rejected_without_showing_them(fixture: Fixture, language: str) -> None:
    kv = fixture.client(language)
    for endpoint in f"http://ann:hunter2@{fixture.node.http}", f"http://ann:hunter2@{fixture.node.http}/kv/v1":
        kv.begin("connect", endpoints=[endpoint])
        kind, _, message = kv.finish_with_error()
        assert kind == "InvalidArgument" and "hunter2" not in message, message


@with_each_client
def mistakes_are_reported_without_retries(fixture: Fixture, language: str) -> None:
    kv = fixture.client(language, retry_for=300)
    for key in "kv", "kv/", "/a":
        assert kv.failure("get", key=key)[0] == "InvalidArgument"
    for prefix in "", "/kv/a":
        assert kv.failure("range", key=prefix)[0] == kv.failure("watch", key=prefix)[0] == "InvalidArgument"
    assert kv.failure("get", key="absent/a") == ("Error", "NoSuchBucket")
    for ttl in 0, 86_401:
        assert kv.failure("try_lock", key="kv/a", ttl=ttl)[0] == "InvalidArgument"
    # Creating a client opens no connection.
    for endpoint in "http://minikv.invalid:9001", "localhost:9001", f"{fixture.url}/kv/v1":
        assert kv.failure("connect", endpoints=[endpoint])[0] == "InvalidArgument"
    assert kv.failure("connect", endpoints=[], retry_for=601)[0] == "InvalidArgument"
    kv("connect", endpoints=[], secret_key="wrong", retry_for=300)
    assert kv.failure("put", key="kv/a", value="00" * (8 << 20)) == ("Error", "SignatureDoesNotMatch")


@with_each_client
def certificate_must_come_from_the_given_ca(fixture: Fixture, language: str) -> None:
    fixture.node.stop()
    fixture.node.start("--tls", "auto")
    url = f"https://{fixture.node.http}"
    kv = fixture.client(language, url, url, retry_for=300)
    assert kv.failure("put", key="kv/a", value="01") == ("Error", "UntrustedCertificate")
    kv("connect", endpoints=[url], ca=str(next(fixture.node.root.glob("*/tls/ca.pem"))))
    kv("put", key="kv/a", value="01", expect=False)
