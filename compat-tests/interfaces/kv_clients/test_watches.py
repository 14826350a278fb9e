"""Watches miss nothing, and views show only whole transactions."""

import json
import threading

from faults.accidents.objects import create_bucket

from .fixture import Fixture, with_each_client


@with_each_client
def watch_resumes_after_a_broken_connection_and_a_restart(fixture: Fixture, language: str) -> None:
    proxy, writer = fixture.proxy(), fixture.client(language)
    kv = fixture.client(language, proxy.url, fixture.url)
    kv("watch", key="kv/a")
    writer("put", key="kv/a", value="01")
    *event, token = kv("next")
    assert event == ["put", "kv/a", "01"]
    proxy.loses_responses = True
    writer("delete", key="kv/a")
    proxy.break_connections()
    assert kv("next")[:2] == ["delete", "kv/a"]
    proxy.loses_responses = False
    fixture.node.kill()
    fixture.node.start()
    writer("transact", put={"kv/a": "02", "kv/b": "02"})
    assert kv("next")[:3] == ["put", "kv/a", "02"]
    kv("watch", key="kv/a", after=token)
    assert kv("next")[:2] == ["delete", "kv/a"]


@with_each_client
def page_without_a_token_is_requested_again(fixture: Fixture, language: str) -> None:
    proxy = fixture.proxy()
    # From a node that could list the keys, but could not read the end of the change feed.
    proxy.respond_with(200, '{"items": []}')
    kv = fixture.client(language, proxy.url, fixture.url)
    kv("watch", key="kv/")
    fixture.fill(["kv/a"])
    assert kv("next")[:2] == ["put", "kv/a"]


@with_each_client
def watch_gives_up_if_every_stream_fails_at_once(fixture: Fixture, language: str) -> None:
    proxy = fixture.proxy()
    kv = fixture.client(language, proxy.url, retry_for=0.5)
    for body in '{"type": "error", "error": {"code": "NotDone", "message": "no leader"}}\n', "":
        proxy.respond_with(200, body)
        kv("watch", key="kv/", after="token")
        assert kv.failure("next")[0] == "Unavailable"


@with_each_client
def expired_token_fails_a_watch_and_reloads_a_view(fixture: Fixture, language: str) -> None:
    create_bucket(fixture.node, "data")
    proxy, watcher = fixture.proxy(), fixture.client(language)
    viewer = fixture.client(language, proxy.url, fixture.url)
    watcher("put", key="data/old", value="01")
    watcher("watch", key="data/")
    viewer("view", key="data/")
    assert viewer("next") == {"data/old": "01"}
    proxy.loses_responses = True
    watcher("delete", key="data/old")
    fixture.node.require("DELETE", "/data")
    create_bucket(fixture.node, "data")
    watcher("put", key="data/new", value="02")
    proxy.break_connections()
    assert viewer("next") == {"data/new": "02"}
    assert watcher.failure("next") == ("Error", "TokenTooOld")


@with_each_client
def view_starts_empty_and_fetches_omitted_values(fixture: Fixture, language: str) -> None:
    kv = fixture.client(language)
    kv("view", key="kv/")
    assert kv("next") == {}
    # The first large value is replaced before the view can fetch it.
    for byte in "01", "02":
        kv("transact", put={"kv/large": byte * (2 << 20), "kv/small": byte})
    assert kv("next") == {"kv/large": "02" * (2 << 20), "kv/small": "02"}
    kv("transact", delete=["kv/large", "kv/small"])
    assert kv("next") == {}


@with_each_client
def view_fails_if_the_server_marks_nothing(fixture: Fixture, language: str) -> None:
    proxy = fixture.proxy()
    # Serves as a page, and as a watch that ends after one line.
    proxy.respond_with(200, '{"items": [], "watch": "a", "type": "token", "token": "a"}\n')
    kv = fixture.client(language, proxy.url, retry_for=1)
    kv("view", key="kv/")
    assert kv.failure("next") == ("Unavailable", "NotDone")


@with_each_client
def view_of_several_pages_shows_only_whole_transactions(fixture: Fixture, language: str) -> None:
    keys = [f"kv/many/{number:04}" for number in range(2100)]
    fixture.fill(keys)
    kv, changing, is_done = fixture.client(language), keys[::300], threading.Event()

    def write() -> None:
        for number in range(1 << 30):
            writes = [{"put": key, "value": str(number)} if number % 3 else {"delete": key} for key in changing]
            fixture.node.require("POST", "/kv/v1/_txn", json.dumps({"do": writes}).encode())
            if is_done.wait(0.01):
                return

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for _ in range(4):
            kv("view", key="kv/many/")
            for _ in range(5):
                view = kv("next")
                assert len(values := {view.get(key) for key in changing}) == 1, values
                assert view.keys() | changing == set(keys)
    finally:
        is_done.set()
        writer.join()
