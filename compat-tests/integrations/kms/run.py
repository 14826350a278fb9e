"""Tests key management with real servers, and runs the examples of docs/operations/key-management.md.

Usage: PYTHONPATH=compat-tests python -m integrations.kms.run BINARY [TEST...]. Requires vault, openssl, strace, zstd and boto3.
"""

import base64
import os
import shutil
import signal
import sys
import time
import tomllib
import traceback
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness import until
from integrations.kms import restarts
from integrations.kms.lab import BUCKET, ROOT, Lab, Store, error_of
from integrations.kms.vault import PAGE
from interfaces.manual.shell import block, blocks

_, PROTECT, UNPROTECT, _ = blocks(PAGE)


def store_moves_to_vault_and_back_through_an_outage(lab: Lab) -> None:
    vault, store = lab.vault, Store(lab, "single").restart({})
    store.put("plain")
    store.encrypt("old")
    alice = store.new_user("alice")
    (lab.home / "secret").write_text(ROOT[1])
    store.command("site", "add", "self", "--endpoint", f"http://{store.s3}", "--access-key", ROOT[0], "--secret-key-file", "secret")
    store.command("backup", "backups")
    store.restart(vault.with_token).warns("minikv key protect")
    store.shell(PROTECT)
    store.recovers()
    store.encrypt("new")
    ring, keys = store.ring(), lab.master_keys(store.ring())
    assert lab.files_with(keys, "backups")
    store.command("backup", "backups", "--keep", "1")
    assert len(keys) == 2 and not lab.files_with(keys)

    vault.kill()
    store.warns("after a restart")
    store.reads("old", "new")
    store.restart(vault.with_token).warns("cannot reach Vault")
    store.assert_locked("old")
    session = store.client(alice, "sts").get_session_token()["Credentials"]
    users = [alice, store.new_user("bob"), (session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"])]
    for user in users:
        store.reads("plain", credentials=user)
    store.client().head_object(Bucket=BUCKET, Key="old")
    store.command("site", "test", "self")
    store.command("backup", "backups")
    store.shell("minikv restore backups --data-dir restored")
    for command in ("rotate", "protect", "unprotect"):
        assert "not changed" in store.fails("key", command)
    vault.start()
    store.warns("sealed")
    vault.unseal()
    store.recovers()
    store.reads("old", "new")
    assert store.ring() == ring

    restored = Store(lab, "restored").restart(vault.with_token)
    restored.reads("old", "new", credentials=alice)
    restored.stop()
    assert "permission denied" in restored.fails("export", BUCKET, "files", "--stopped", MINIKV_VAULT_TOKEN_FILE="secret")
    assert (lab.home / "files/plain").exists()
    restored.shell(f"minikv export {BUCKET} files --stopped")
    assert (lab.home / "files/new").read_text() == "new"

    store.shell(block(PAGE, "/rotate") + "minikv key rotate; vault write transit/keys/minikv/config min_decryption_version=2")
    store.restart(vault.with_token).encrypt("rotated")
    restored.restart(vault.with_token).assert_locked("old")
    shutil.copy(lab.home / "single/keyring.toml", lab.home / "restored")
    restored.recovers()
    restored.reads("old", "new")

    store.shell(UNPROTECT)
    vault.kill()
    store.restart({})
    for user in users:
        store.reads("old", "new", "rotated", credentials=user)


def broken_vault_never_causes_a_new_key(lab: Lab) -> None:
    vault, store = lab.vault, Store(lab, "single")
    # The root token would be allowed to create a transit key.
    as_root = vault.address | {"MINIKV_VAULT_TOKEN": vault.environment["VAULT_TOKEN"]}
    start = ("server", "--s3-addr", store.s3, "--http-addr", store.http)
    assert "no transit key" in store.fails(*start, **as_root, MINIKV_VAULT_KEY="typo")
    assert "typo" not in vault.shell("vault list transit/keys") and not (lab.home / "single/keyring.toml").exists()
    store.restart(as_root).encrypt("object")
    ring = store.ring()
    assert "cannot reach Vault" in store.fails("key", "rotate", MINIKV_VAULT_CACERT="")
    store.restart({}).warns("MINIKV_VAULT_ADDR")
    store.assert_locked("object")
    vault.process.send_signal(signal.SIGSTOP)
    store.restart(as_root).assert_locked("object")
    vault.process.send_signal(signal.SIGCONT)
    store.recovers()
    vault.shell("vault secrets disable transit; vault secrets enable transit; vault write -f transit/keys/minikv")
    assert "not changed" in store.fails("key", "rotate")
    store.restart(as_root).assert_locked("object")
    assert store.ring() == ring and as_root["MINIKV_VAULT_TOKEN"] not in store.log.read_text()


def tokens_are_renewed_and_replaced(lab: Lab) -> None:
    vault = lab.vault
    logins = {"approle": vault.with_approle(), "k8s": vault.with_kubernetes()}
    stores = [Store(lab, name).restart(variables) for name, variables in logins.items()]
    token = vault.shell("vault token create -policy minikv -period 30s -field token")
    stores.append(Store(lab, "token").restart(vault.address | {"MINIKV_VAULT_TOKEN": token}))
    vault.issue_service_account_token()
    for mount in logins:
        vault.shell(f"vault lease revoke -sync -prefix auth/{mount}")
    time.sleep(35)
    for store in stores:
        store.shell("minikv key add later")
        wait_for_key(store, "later")


def wait_for_key(store: Store, name: str) -> None:
    def put() -> None:
        store.put(store.name, ServerSideEncryption="aws:kms", SSEKMSKeyId=name)

    until(f"{store.name} uses the key {name}", lambda: not error_of(put), interval=1)


def minio_key_name_keeps_working(lab: Lab) -> None:
    secret = base64.b64encode(os.urandom(32)).decode()
    minio = {"MINIO_KMS_SECRET_KEY": f"app-key:{secret}", "MINIO_KMS_AUTO_ENCRYPTION": "on"}
    for store in (Store(lab, "existing").restart({}), Store(lab, "new")):
        store.restart(minio)
        assert store.put("auto")["SSEKMSKeyId"] == "app-key"
        assert store.client().create_multipart_upload(Bucket=BUCKET, Key="parts")["SSEKMSKeyId"] == "app-key"
        store.put("named", ServerSideEncryption="aws:kms", SSEKMSKeyId="arn:aws:kms:app-key")
        assert "KMS.NotFoundException" in error_of(partial(store.put, "other", ServerSideEncryption="aws:kms", SSEKMSKeyId="other"))
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "app-key"}}
        store.client().put_bucket_encryption(Bucket=BUCKET, ServerSideEncryptionConfiguration={"Rules": [rule]})
        store.restart(minio | lab.vault.with_token).shell(PROTECT)
        assert store.restart(lab.vault.with_token).put("default")["SSEKMSKeyId"] == "app-key"
        keys = lab.master_keys(store.ring())
        store.restart(minio | lab.vault.with_token).shell("minikv key protect --static-key")
        store.restart(minio).reads("auto", "named", "default")
        store.kill()
        assert not lab.files_with([secret, *keys])


def start_cluster(lab: Lab, logins: list[dict[str, str]]) -> list[Store]:
    """Three nodes and a gateway."""
    nodes: list[Store] = []
    for number in range(3):
        node = Store(lab, f"node{number}")
        node.arguments += ["--advertise-addr", node.rpc, *(("--join", nodes[0].invitation()) if nodes else ())]
        nodes.append(node.restart(logins[number]))
    until("all groups have three members", lambda: all(g["settled"] and len(g["members"]) == 3 for g in nodes[0].command("cluster", "status")["groups"]))
    return [*nodes, Store(lab, "gateway", "--role", "gateway", "--join", nodes[0].invitation("--role", "gateway")).restart(logins[3])]


def new_cluster_never_stores_a_master_key(lab: Lab) -> None:
    vault = lab.vault
    logins = [vault.with_token, vault.with_approle(), vault.with_token, vault.with_kubernetes()]
    servers = first, second, third, _ = start_cluster(lab, logins)
    alice = first.new_user("alice")
    first.put("plain")
    first.shell(f"minikv key rotate & minikv key add payroll --data-dir {second.name}; wait $!")
    for server in servers:
        wait_for_key(server, "payroll")
    until("the rings agree", lambda: first.ring() == second.ring() == third.ring())
    ring = first.ring()
    vault.kill()
    third.kill()
    (lab.home / third.name / "keyring.toml").unlink()
    for server, login in zip(servers[2:], logins[2:]):
        server.restart(login).assert_locked(first.name)
        server.reads("plain", credentials=alice)
    vault.start()
    vault.unseal()
    for server in servers:
        server.recovers()
        server.reads(*(other.name for other in servers))
    first.command("backup", "backups")
    keys = lab.master_keys(ring)
    assert third.ring() == ring and len(keys) == 3 and not lab.files_with(keys)


def cluster_moves_while_a_node_is_offline(lab: Lab) -> None:
    login = lab.vault.with_token
    servers = first, second, third, gateway = start_cluster(lab, [{}] * 4)
    alice = first.new_user("alice")
    gateway.encrypt("old")
    for server in servers:
        server.restart(login)
    third.kill()
    first.shell(PROTECT + "minikv key add later")
    wait_for_key(gateway, "later")
    third.restart(login).reads("old", gateway.name, credentials=alice)
    assert third.ring() == first.ring()
    keys = lab.master_keys(third.ring())
    assert not lab.files_with(keys[1:])
    second.command("backup", "backups")
    second.shell("minikv restore backups --data-dir restored")
    Store(lab, "restored").restart(login).reads("old", gateway.name, credentials=alice)
    assert not lab.files_with(keys, "restored") and not lab.files_with(keys, "backups")
    second.shell(UNPROTECT)
    until("the rings agree", lambda: first.ring() == second.ring() == third.ring())
    lab.vault.kill()
    for server in (third, gateway):
        server.restart({}).reads("old", gateway.name, credentials=alice)


def mirror_and_snapshots_lose_their_plain_copies(lab: Lab) -> None:
    login = lab.vault.with_token
    lab.vault.shell("mkdir -p mirror/d{1,2,3} drives/d{1,2,3}")
    mirror, drives = (f"{lab.home}/{name}/d{{1...3}}" for name in ("mirror", "drives"))
    store = Store(lab, "mirrored", mirror).restart({})
    store.encrypt("old")
    store.restart(login).stop()
    copy = next(lab.home.glob("mirror/*/mirror/data/keyring.toml"))
    plain = copy.read_text()
    store.shell(f"minikv key protect --data-dir '{mirror}'")
    keys = lab.master_keys(copy.read_text())
    # As if the power had failed before this copy was replaced.
    copy.write_text(plain)
    store.restart(login).reads("old")
    until("the mirror has no plain key", lambda: not lab.files_with(keys, "mirror"), interval=2)
    store.kill()

    store = Store(lab, "separate", "--data-dir", "separate", "--drives", drives).restart({})
    store.encrypt("old")
    store.command("drive", "snapshot", "set", "--interval", "1s")
    keys = tomllib.loads(store.ring())["keys"][0]["versions"]
    until("a snapshot has the plain key", lambda: lab.files_with(keys, "drives"), interval=2)
    store.restart(login).shell(PROTECT)
    until("newer snapshots replace it", lambda: store.put("change") and not lab.files_with(keys, "drives"), interval=2)
    store.kill()
    shutil.rmtree(lab.home / store.name)
    store.shell(f"minikv drive snapshot restore --drives '{drives}'")
    store.restart(login).reads("old")


def killed_key_command_loses_no_key(lab: Lab) -> None:
    store = Store(lab, "single").restart(lab.vault.with_token)
    store.encrypt("object")
    store.kill()
    for command in ("unprotect", "protect", "rotate"):
        outcomes = set()
        for call in ("flock", "ftruncate", "fdatasync", "/^rename", "fsync"):
            before = store.ring()
            store.shell(f"strace -f -o /dev/null -e inject={call}:signal=KILL minikv key {command} && exit 1; test $? = 137")
            outcomes.add(store.ring() == before)
            store.restart(lab.vault.with_token).reads("object")
            store.kill()
        assert outcomes == {True, False}
    assert not lab.files_with(lab.master_keys(store.ring()))


def vault_is_configured_by_a_file_or_by_flags(lab: Lab) -> None:
    settings = {name.removeprefix("MINIKV_").lower().replace("_", "-"): value for name, value in lab.vault.with_token.items()}
    lines = [f"{key} = '{value}'" for key, value in settings.items()]
    (lab.home / "minikv.toml").write_text("\n".join(["data-dir = 'single'", "auto-encryption = true", *lines]))
    store = Store(lab, "single", "--config", "minikv.toml").restart({})
    assert store.put("automatic")["ServerSideEncryption"] == "aws:kms"
    lab.vault.shell("minikv key rotate --config minikv.toml", lab.environment)
    keys = lab.master_keys(store.ring())
    assert len(keys) == 2 and not lab.files_with(keys)

    store.arguments = ["--data-dir", "single"]
    store.restart({}).assert_locked("automatic")
    store.arguments += [f"--{key}={value}" for key, value in settings.items()]
    store.restart({}).reads("automatic")


TESTS = [
    vault_is_configured_by_a_file_or_by_flags,
    store_moves_to_vault_and_back_through_an_outage,
    broken_vault_never_causes_a_new_key,
    tokens_are_renewed_and_replaced,
    restarts.unusable_secret_id_is_reported_and_a_limited_one_is_not_spent,
    restarts.policy_without_the_lookup_warns_and_spends_no_login,
    restarts.replaced_files_are_checked,
    minio_key_name_keeps_working,
    new_cluster_never_stores_a_master_key,
    cluster_moves_while_a_node_is_offline,
    mirror_and_snapshots_lose_their_plain_copies,
    killed_key_command_loses_no_key,
]


def main() -> None:
    binary, *names = sys.argv[1:]
    tests, failed = {test.__name__: test for test in TESTS}, 0
    for name in names or tests:
        with ExitStack() as stack:
            lab = Lab(stack, Path(binary).resolve())
            try:
                tests[name](lab)
                print("ok", name, flush=True)
            except Exception:  # noqa: BLE001
                failed += 1
                logs = (f"{log.name}: {log.read_text()[-1000:]}" for log in lab.home.glob("*.log"))
                print(f"FAILED {name}", traceback.format_exc(), *logs, sep="\n", flush=True)
    print(f"{len(names or tests) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
