"""A client never believes that it holds a lock whose key has expired."""

import time

from harness import until

from .fixture import Fixture, with_each_client

KEY = "kv/lock"


@with_each_client
def lock_outlives_its_ttl_and_an_endpoint_until_it_is_released(fixture: Fixture, language: str) -> None:
    proxy, rival = fixture.proxy(), fixture.client(language)
    holder = fixture.client(language, proxy.url, fixture.url, timeout=60)
    token = holder("lock", key=KEY, ttl=6)
    proxy.requests_left = 0
    assert rival("try_lock", key=KEY) is None
    rival.begin("lock", key=KEY)
    time.sleep(9)
    assert holder("held") and holder("get", key=KEY)[2] == token
    holder("release")
    assert not holder("held") and rival.finish() > token


@with_each_client
def frozen_holder_notices_and_is_fenced(fixture: Fixture, language: str) -> None:
    proxy, rival = fixture.proxy(), fixture.client(language)
    holder = fixture.client(language, proxy.url, fixture.url, timeout=1)
    token = holder("lock", key=KEY, ttl=2)
    holder.process.freeze()
    # No renewal can tell the holder.
    proxy.requests_left = 0
    successor = rival("lock", key=KEY, ttl=600)
    holder.begin("held")
    holder.thaw()
    assert holder.finish() is False
    assert holder.failure("transact", expect={KEY: token}, put={"kv/report": "01"})[0] == "ConditionFailed"
    holder("release")
    assert rival("get", key=KEY)[2] == successor


@with_each_client
def deadline_counts_from_the_request_and_not_from_its_response(fixture: Fixture, language: str) -> None:
    proxy = fixture.proxy()
    holder = fixture.client(language, proxy.url)
    holder("lock", key=KEY, ttl=10)
    # Just within the timeout of a renewal, and more than the margin of the deadline.
    proxy.response_delay, proxy.requests_left = 1.8, 1
    until("the key expires", lambda: not fixture.exists(KEY), 60, 0.05)
    assert holder("held") is False


@with_each_client
def repeated_result_of_an_expired_acquisition_is_not_a_lock(fixture: Fixture, language: str) -> None:
    proxy, rival = fixture.proxy(), fixture.client(language)
    late = fixture.client(language, proxy.url, fixture.url, timeout=60)
    proxy.loses_responses = True
    rival("put", key="kv/other", value="")
    rival("watch", key=KEY)
    late.begin("try_lock", key=KEY, ttl=2)
    assert [rival("next")[0], rival("next")[0]] == ["put", "expire"]
    rival("lock", key=KEY, ttl=600)
    proxy.break_connections()
    assert late.finish() is None


@with_each_client
def holder_notices_a_deleted_key_before_its_deadline(fixture: Fixture, language: str) -> None:
    holder = fixture.client(language)
    holder("lock", key=KEY, ttl=20)
    holder("delete", key=KEY)
    until("the first renewal fails", lambda: not holder("held"), 15)
    holder("release")


@with_each_client
def holder_notices_that_its_machine_was_suspended(fixture: Fixture, language: str) -> None:
    holder = fixture.client(language)
    holder("lock", key=KEY, ttl=600)
    holder.skip_an_hour()
    until("the lock is lost", lambda: not holder("held"), 15)


@with_each_client
def acquisition_gives_up_if_every_response_is_too_late(fixture: Fixture, language: str) -> None:
    proxy = fixture.proxy()
    proxy.response_delay = 2.5
    kv = fixture.client(language, proxy.url, timeout=60, retry_for=1)
    assert kv.failure("try_lock", key=KEY, ttl=6) == ("Unavailable", "NotDone")
