#!/usr/bin/env python3
"""Checks the client commands against two temporary servers. Usage: PYTHONPATH=compat-tests client_commands.py BINARY"""
import datetime, json, os, shlex, signal, subprocess as sp, sys, tempfile, time
from pathlib import Path

from harness import Server, until

BINARY, CASES, SERVERS = os.path.abspath(sys.argv[1]), [], []
ENV = {"PATH": os.environ["PATH"]}
OTHER = "--data-dir other"  # Without it, commands find the server in ./minikv-data.
case = CASES.append


def spawn(line, env=None, **streams):
    streams = {"stdin": sp.DEVNULL, "stdout": sp.PIPE, "stderr": sp.PIPE, **streams}
    return sp.Popen([BINARY, *shlex.split(line)], env={**ENV, **(env or {})}, text=True,
                    preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL), **streams)


def run(line, env=None, **streams):
    process = spawn(line, env, **streams)
    out, err = process.communicate(timeout=120)
    return process.returncode, out, err


def must(line, env=None):
    code, out, err = run(line, env)
    assert code == 0, f"`{line}` exited with {code}: {err[:120]}"
    return out


def serve(directory):
    server = Server(BINARY, Path.cwd(), directory, ENV)
    SERVERS.append(server)
    server.start("--data-dir", directory)
    return f"http://{server.s3}", f"http://{server.http}"


def now():
    time.sleep(0.05)
    moment = datetime.datetime.now(datetime.timezone.utc).isoformat()
    time.sleep(0.05)
    return moment


def versioned(b, where=""):
    """Creates a bucket with the key k, and returns a time at which it was empty."""
    must(f"bucket create {b} {where}"), must(f"bucket versioning {b} enable {where}")
    empty = now()
    must(f"put {b}/k small {where}")
    return empty


def keys(b, where=""):
    return [json.loads(line)["key"] for line in run(f"ls -r {b}/ --json {where}")[1].splitlines()]


def usage(b):
    return json.loads(must(f"quota get --bucket {b} --json"))


def zeros(mib):
    with open(f"zeros{mib}", "wb") as file:
        file.truncate(mib << 20)
    return file.name


def other_env():
    return dict(shlex.split(line)[1].split("=", 1) for line in must(f"env {OTHER}").splitlines() if line.startswith("export "))


def denied(b, action, key):
    """The variables of a user who may do anything but `action` on `key`."""
    Path("deny.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
        {"Effect": "Deny", "Action": action, "Resource": f"arn:aws:s3:::{b}/{key}"}]}))
    must(f"policy put {b} deny.json"), must(f"user create {b} --policy {b}")
    key = json.loads(must(f"access-key create --user {b} --json"))
    return {"AWS_ACCESS_KEY_ID": key["access_key"], "AWS_SECRET_ACCESS_KEY": key["secret_key"]}


def closed_pipe():
    reader, writer = os.pipe()
    os.close(reader)
    return writer


def interrupt(line, has_begun, number):
    process = spawn(line)
    until("the command has begun", lambda: process.poll() is not None or has_begun(), 60, 0.005)
    process.send_signal(number)
    process.communicate(timeout=60)


@case
def forced_delete_with_another_endpoint_spares_the_local_server(b):
    versioned(b), versioned(b, OTHER)
    run(f"bucket delete {b} --force --endpoint {OTHER_S3}")
    assert keys(b), "the bucket was deleted on the server that was not named"


@case
def env_selects_the_server_for_admin_commands(b):
    must("whoami", other_env())


@case
def mistyped_data_dir_does_not_fall_back_to_another_server(b):
    versioned(b, OTHER)
    run(f"rm -r {b}/ --yes --data-dir minikv-dta", {**other_env(), "MINIKV_HTTP_ENDPOINT": OTHER_HTTP})
    assert keys(b, OTHER), "the objects were deleted on the server in the environment"


@case
def unfinished_rewind_fails_if_output_is_closed(b):
    versioned(b), os.mkdir(b)
    for index in range(600):
        Path(f"{b}/{index:03}").write_text("x")
    must(f"cp -r {b} s3://{b}")
    then = now()
    must(f"rm -r {b}/ --yes")
    code = run(f"bucket rewind {b} --to {then} --yes", denied(b, "s3:PutObject", "000"), stdout=closed_pipe())[0]
    assert code != 0, f"exit code 0 with {len(keys(b))} of 601 keys restored"


@case
def cp_does_not_panic_if_errors_are_closed(b):
    versioned(b), os.mkdir(b), os.symlink("nowhere", f"{b}/broken"), Path(f"{b}/a").write_text("x")
    assert run(f"cp -r {b} s3://{b}", stderr=closed_pipe())[0] != 101, "exit code 101"


@case
def interrupted_cp_aborts_its_upload(b):
    must(f"bucket create {b}"), must(f"quota set --bucket {b} --bytes 1GiB")
    interrupt(f"cp {zeros(500)} s3://{b}/k", lambda: usage(b)["bytes"], signal.SIGINT)
    assert usage(b)["objects"] == len(keys(b)), "an open upload remains"


@case
def interrupted_cp_removes_its_partial_file(b):
    must(f"bucket create {b}"), must(f"put {b}/k {zeros(100)}"), os.mkdir(b)
    interrupt(f"cp s3://{b}/k {b}/", lambda: os.listdir(b), signal.SIGINT)
    assert set(os.listdir(b)) <= {"k"}, f"left {os.listdir(b)}"


@case
def aborted_upload_frees_its_quota(b):
    must(f"bucket create {b}"), must(f"quota set --bucket {b} --bytes 90MiB")
    assert run(f"cp {zeros(100)} s3://{b}/k")[0] != 0, "the quota was not enforced"
    time.sleep(1)
    must(f"cp {zeros(60)} s3://{b}/k")


@case
def rewind_to_before_versioning_keeps_an_object_that_existed(b):
    must(f"bucket create {b}"), must(f"put {b}/k small")
    then = now()
    must(f"put {b}/k small"), must(f"bucket versioning {b} enable")
    _, _, warning = run(f"bucket rewind {b} --to {then} --yes")
    assert keys(b) or warning, "the object was deleted without a warning"


@case
def download_keeps_a_private_file_private(b):
    versioned(b), Path(b).touch(0o600), must(f"cp s3://{b}/k {b}")
    assert os.stat(b).st_mode & 0o777 == 0o600, f"mode 600 became {os.stat(b).st_mode & 0o777:o}"


@case
def download_follows_a_symbolic_link(b):
    versioned(b), Path("real").write_text("old"), os.symlink("real", b), must(f"cp s3://{b}/k {b}")
    assert Path("real").read_text() == "new", "the link was replaced, and its target is unchanged"


@case
def file_that_reports_no_size_is_not_stored_empty(b):
    versioned(b)
    assert run(f"cp /proc/version s3://{b}/k")[0] or must(f"get {b}/k"), "stored 0 bytes with exit code 0"


@case
def uppercase_scheme_is_not_a_local_folder(b):
    versioned(b), run(f"cp s3://{b}/k S3://{b}/copy")
    assert not os.path.exists("S3:"), "created the local folder S3:"


@case
def dot_as_destination_does_not_enter_keys(b):
    versioned(b), os.mkdir(b), Path(f"{b}/a").write_text("x"), run(f"cp -r {b} s3://{b}/.")
    assert "./a" not in keys(b), "stored ./a, which cp -r cannot download"


@case
def rewind_accepts_the_time_that_ls_prints(b):
    versioned(b), time.sleep(1.1), must(f"put {b}/k small")
    must(f"bucket rewind {b} --dry-run --to '{must(f'ls {b}/').split('  ')[0]}'")


@case
def status_shows_the_cluster_version(b):
    assert "version" in must("status"), "only --json shows it"


failed = 0
with tempfile.TemporaryDirectory() as work:
    os.chdir(work), os.umask(0o022)
    ENV["HOME"] = work
    Path("small").write_text("new")
    try:
        serve("minikv-data")
        OTHER_S3, OTHER_HTTP = serve("other")
        for number, test in enumerate(CASES):
            try:
                test(f"case{number}")
                print("ok", test.__name__)
            except Exception as error:
                failed += 1
                print(f"FAIL {test.__name__}:", *str(error).split())
    finally:
        for server in SERVERS:
            server.kill()
print(f"{len(CASES) - failed} passed, {failed} failed")
sys.exit(bool(failed))
