"""Runs the static binary on hosts with NSS modules and late disks, and checks the units: host_system.py BINARY

Each host is a set of namespaces without a network. Needs root, iproute2 and libnss-myhostname.

Elsewhere: the units under a real systemd (debian-package.sh).
"""

import configparser
import ctypes.util
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

BINARY = os.path.abspath(sys.argv[1])
UNITS = Path(__file__).resolve().parents[3] / "packaging"
PRELUDE = """
ip link set lo up
hostname nas1
mount --bind nsswitch.conf /etc/nsswitch.conf
mount --bind fstab /etc/fstab
minikv() { timeout 60 "$BINARY" "$@"; }
serve() {
  "$BINARY" server "$@" >server.log 2>&1 &
  until minikv health >/dev/null 2>&1; do kill -0 $! || { cat server.log; exit 1; }; sleep 0.1; done
}
"""


class SkipError(Exception):
    pass


def on_host(script: str, hosts: str = "files") -> None:
    """Runs a script on the host `nas1`, whose /etc/fstab lists ./late. Its processes end with it."""
    if subprocess.run(["unshare", "-mnupf", "mount", "--bind", "/etc/fstab", "/etc/fstab"], capture_output=True, check=False).returncode:
        raise SkipError("cannot create namespaces")
    with tempfile.TemporaryDirectory() as work:
        Path(work, "late").mkdir()
        Path(work, "fstab").write_text(f"LABEL=late {work}/late xfs nofail 0 2\n")
        Path(work, "nsswitch.conf").write_text(f"hosts: {hosts}\npasswd: systemd files\ngroup: systemd files\n")
        keys = {"MINIKV_ROOT_ACCESS_KEY": "operator", "MINIKV_ROOT_SECRET_KEY": "a-long-secret-for-this-test"}
        variables = {"PATH": os.environ["PATH"], "HOME": work, "BINARY": BINARY} | keys
        line = ["unshare", "-mnupf", "--kill-child", "--mount-proc", "bash", "-euc", PRELUDE + script]
        done = subprocess.run(line, cwd=work, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=300)
        assert done.returncode == 0, f"exit code {done.returncode}: {done.stdout}{done.stderr}"


def own_names_resolve(hosts: str) -> None:
    if "INTERP" in subprocess.check_output(["readelf", "-lW", BINARY], text=True):
        raise SkipError("the binary is not static")
    if not ctypes.util.find_library("nss_myhostname"):
        raise SkipError("libnss-myhostname is not installed")
    on_host("""
        serve
        minikv ls --endpoint http://nas1:9000
        minikv health --http-endpoint http://console.localhost:9001
        code=0
        MINIKV_OUTBOUND_ATTEMPTS=1 minikv ls --endpoint http://unknown:9000 || code=$?
        [ $code -gt 0 ] && [ $code -lt 124 ]
    """, hosts)


def nothing_is_created_before_the_mount(preparation: str) -> None:
    on_host(preparation + """
        refused() {
          code=0
          minikv "$@" 2>error || code=$?
          grep -q 'nothing is mounted' error && [ -z "$(ls -A late)" ] || { echo "$*: exit code $code"; cat error; exit 1; }
        }
        ln -s late link
        refused server late
        [ $code = 1 ] # which the units retry
        refused server --data-dir link/below/it
        refused server 'late/d{1...2}'
        refused server --data-dir ssd --drives 'late/d{1...2}'
        serve
        minikv backup vault
        refused backup late/vault
        cp -a vault late/vault # as if an earlier release had written it
        minikv backup late/vault 2>error && exit 1
        grep -q 'nothing is mounted' error
        rm -r late/vault
        refused restore vault --data-dir late
        refused restore vault --data-dir ssd --drives 'late/d{1...2}'
        refused restore --follow http://127.0.0.1:9001 --data-dir late --once
        [ $code = 1 ]
        kill $! && wait $!
        mount -t tmpfs none late
        export MINIKV_DATA_DIR=late
        serve
    """)


def no_drive_is_formatted_before_the_mount() -> None:
    on_host("""
        untouched() { grep -q 'nothing is mounted' output && [ -z "$(ls -A late)" ] || { cat output; exit 1; }; }
        ln -s late link
        serve --drives 'd{1...3}'
        for command in 'add late' 'add link/below/it' 'replace 3 late'; do
          minikv drive $command >output 2>&1 && exit 1
          untouched
        done
        kill $! && wait $!
        serve --drives 'd{1...3},late'
        minikv drive ls >output
        untouched
        mount -t tmpfs none late
        timeout 60 sh -c 'until [ -f late/label ]; do sleep 0.2; done'

        mkdir real && ln -s real alias
        echo "LABEL=other $PWD/alias xfs nofail 0 2" >>fstab
        minikv drive add real >output 2>&1 && exit 1
        grep -q 'nothing is mounted' output
    """)


def units_retry_unless_the_settings_are_invalid() -> None:
    for path in UNITS.glob("*.service"):
        unit = configparser.ConfigParser(interpolation=None, strict=False)
        unit.read(path)
        service = unit["Service"]
        assert service.get("Restart") == "on-failure", f"{path.name} does not retry"
        assert service.get("Type") == "oneshot" or unit["Unit"].get("StartLimitIntervalSec") == "0", f"{path.name} gives up"
        final = set(service["RestartPreventExitStatus"].split())
        assert "78" in final and "1" not in final, f"{path.name} stays down after {final}"


CASES: dict[str, Callable[[], None]] = {
    "own names resolve with `files myhostname`": partial(own_names_resolve, "files myhostname"),
    "own names resolve with `myhostname` first": partial(own_names_resolve, "myhostname resolve [!UNAVAIL=return] files dns"),
    "nothing is created on an unmounted disk": partial(nothing_is_created_before_the_mount, ""),
    "nothing is created on an unmounted disk in ReadWritePaths": partial(nothing_is_created_before_the_mount, "mount --bind late late"),
    "no drive is formatted on an unmounted disk": no_drive_is_formatted_before_the_mount,
    "units retry unless the settings are invalid": units_retry_unless_the_settings_are_invalid,
}


def main() -> None:
    passed = failed = 0
    for name, case in CASES.items():
        try:
            case()
            passed += 1
            print(f"ok: {name}")
        except SkipError as why:
            print(f"skipped: {name}: {why}")
        except AssertionError as error:
            failed += 1
            print(f"FAILED: {name}: {error}")
    print(f"{passed} passed, {failed} failed")
    sys.exit(failed > 0)


main()
