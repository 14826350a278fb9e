"""Tests that the status predicts a restart, and that the check does no harm."""

import json
import time

from harness import until
from integrations.kms.lab import Lab, Store

ROLE = "auth/approle/role/minikv"


def start(lab: Lab, name: str, variables: dict[str, str]) -> Store:
    store = Store(lab, name).restart(variables)
    store.encrypt("object")
    return store


def issue(lab: Lab, login: dict[str, str], name: str, options: str = "") -> dict[str, str]:
    lab.vault.shell(f"vault write -f -field secret_id {ROLE}/secret-id {options} > {name}.id")
    return login | {"MINIKV_VAULT_SECRET_ID": "", "MINIKV_VAULT_SECRET_ID_FILE": f"{name}.id"}


def unusable_secret_id_is_reported_and_a_limited_one_is_not_spent(lab: Lab) -> None:
    vault, login = lab.vault, lab.vault.with_approle("token_period=1h")
    limits = {"healthy": "", "twice": "num_uses=2", "once": "num_uses=1", "destroyed": "", "expired": "ttl=40s"}
    healthy, twice, once, destroyed, expired = (start(lab, name, issue(lab, login, name, options)) for name, options in limits.items())
    assert destroyed.warnings() == "[]"
    vault.shell(f"vault write {ROLE}/secret-id/destroy secret_id=@destroyed.id")
    for store in once, destroyed, expired:
        until(f"{store.name} warns", store.has_warnings, 90, 2)
        store.warns("would be unavailable after a restart: the AppRole secret ID")
        store.reads("object")
    assert healthy.warnings() == twice.warnings() == "[]"
    leases = "vault list -format json sys/leases/lookup/auth/approle/login"
    until("each server has one token", lambda: len(json.loads(vault.shell(leases))) == len(limits), 20, 2)

    destroyed.restart(destroyed.environment).assert_locked("object")
    vault.shell("vault policy delete lookup")
    for store in healthy, expired:
        store.kill()
    # Long enough for a lockout, if the server repeated its login.
    time.sleep(35)
    twice.warns(f"{ROLE}/secret-id/lookup")
    twice.restart(twice.environment).reads("object")
    issue(lab, login, "destroyed")
    # It has logged in with the new ID, which it can no longer look up.
    destroyed.warns(f"{ROLE}/secret-id/lookup")
    destroyed.reads("object")


def policy_without_the_lookup_warns_and_spends_no_login(lab: Lab) -> None:
    vault, login = lab.vault, lab.vault.with_approle("token_period=1h")
    vault.shell("vault policy delete lookup")
    twice = start(lab, "twice", issue(lab, login, "twice", "num_uses=2"))
    until("the ID is not tried", lambda: "cannot check" in twice.warnings(), 90, 2)
    twice.warns(f"{ROLE}/secret-id/lookup")
    twice.restart(twice.environment).reads("object")


def replaced_files_are_checked(lab: Lab) -> None:
    vault = lab.vault
    vault.shell("cp ca.crt copy.crt; for name in wrong empty renewed; do cp vault-token $name.token; done")
    wrong, empty, renewed = (start(lab, name, vault.address | {"MINIKV_VAULT_TOKEN_FILE": f"{name}.token"}) for name in ("wrong", "empty", "renewed"))
    untrusted = start(lab, "untrusted", vault.with_token | {"MINIKV_VAULT_CACERT": "copy.crt"})
    pod = start(lab, "pod", vault.with_kubernetes())
    vault.shell("""
        echo other > wrong.token; : > empty.token; rm copy.crt
        vault write auth/k8s/role/minikv bound_service_account_names=other
        vault token create -orphan -policy minikv -period 20s -field token > renewed.token
    """)
    time.sleep(35)
    for store, cause in (wrong, "permission denied"), (empty, "empty.token is empty"), (untrusted, "copy.crt"), (pod, "auth/k8s/login"):
        until(f"{store.name} warns", store.has_warnings, 30, 2)
        store.warns(cause)
    assert "empty.token is empty" in empty.fails("key", "protect")
    renewed.restart(renewed.environment).reads("object")
    vault.shell("cp vault-token wrong.token")
    wrong.recovers()
