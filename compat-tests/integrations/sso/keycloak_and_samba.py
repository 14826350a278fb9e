"""Follows the recipes in docs/guides/sso.md with a real Keycloak or Samba domain controller.

Both use fixed ports, so the test runs in its own network namespace, which requires root.
Requires kc.sh and kcadm.sh, or samba and samba-tool, on the PATH.
"""

import argparse
import html
import json
import os
import re
import ssl
import subprocess
import sys
import urllib.parse
import urllib.request
from pathlib import Path

from harness import responds
from interfaces.manual.examples import CERTIFICATE, SECRET, expect, run
from interfaces.manual.shell import TIMEOUT, Machine, block

PAGE = "guides/sso.md"
WRITE = "minikv put demo/a README.md"


def sign_in_with_browser(node: Machine, user: str) -> tuple[str, str]:
    """Runs `minikv login` and fills in Keycloak's form. Returns the command's output and messages."""
    browser = urllib.request.build_opener(
        urllib.request.ProxyHandler({}),
        urllib.request.HTTPCookieProcessor(),
        urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=node.home / "ca.crt")),
    )
    pipe = subprocess.PIPE
    login = subprocess.Popen(["minikv", "login", "--no-browser"], cwd=node.home, env=node.variables, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
    node.stack.callback(login.kill)
    assert login.stderr
    url = next(line.strip() for line in login.stderr if line.startswith("https://"))
    (action,) = re.findall(r'<form[^>]* action="(.*?)"', browser.open(url, timeout=TIMEOUT).read().decode())
    browser.open(html.unescape(action), urllib.parse.urlencode({"username": user, "password": SECRET}).encode(), TIMEOUT).close()
    return login.communicate(timeout=TIMEOUT)


def keycloak(node: Machine, provider: Machine, *_: Machine) -> None:
    node.run(CERTIFICATE)
    provider.variables |= {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": SECRET}
    provider.start(f"kc.sh start-dev --db=dev-mem --https-certificate-file={node.home}/ca.crt --https-certificate-key-file={node.home}/key.pem", wait=False)
    provider.processes[0].ready_when(lambda: responds("http://localhost:8080/realms/master"), 900)
    # Java does not take the home directory from HOME.
    node.variables |= {"KC_CLI_PASSWORD": SECRET, "KC_OPTS": f"-Duser.home={node.home}"}
    users = [
        {
            "username": name,
            "firstName": name,
            "lastName": name,
            "email": f"{name}@example.org",
            "enabled": True,
            "groups": [group],
            "credentials": [{"type": "password", "value": SECRET}],
        }
        for name, group in [("alice", "engineers"), ("bob", "sales")]
    ]
    node.write("realm.json", json.dumps({"realm": "corp", "enabled": True, "groups": [{"name": "engineers"}, {"name": "sales"}], "users": users}))
    node.run("kcadm.sh create realms -f realm.json --no-config --server http://localhost:8080 --realm master --user admin")
    # The realm advertises this scope, but the recipe's client will lack it.
    node.run("kcadm.sh create client-scopes -r corp -s name=groups -s protocol=openid-connect --no-config --server http://localhost:8080 --realm master --user admin")

    node.start("SSL_CERT_FILE=ca.crt minikv server")
    node.values = {"https://storage.example.org": "http://localhost", "id.example.org": "127.0.0.1:8443"}
    findings = node.follow(PAGE, "kcadm.sh", "realms/corp")
    exports, messages = sign_in_with_browser(node, "alice")
    expect("Signed in as corp:", messages)
    expect("corp:", node.run(f"({exports}\n{WRITE}\nminikv whoami)"))
    expect('groups is ["/sales"]', sign_in_with_browser(node, "bob")[1])

    expect("client credentials: not rejected", findings)
    node.write("secret.txt", "wrong")
    expect("check the client ID and secret", node.attempt(block(PAGE, "realms/corp")).stderr)


def samba(node: Machine, provider: Machine, *_: Machine) -> None:
    node.run(CERTIFICATE)
    node.write("password.txt", SECRET)
    provider.run("mkdir etc && touch etc/smb.conf")
    config = f"--configfile={provider.home}/etc/smb.conf"
    options = {
        "server services": "ldap",
        "interfaces": "127.0.0.1",
        "bind interfaces only": "yes",
        "tls certfile": node.home / "ca.crt",
        "tls cafile": node.home / "ca.crt",
        "tls keyfile": node.home / "key.pem",
        "pid directory": provider.home,
        "ncalrpc dir": provider.home / "rpc",
        "log file": provider.home / "samba.log",
        # A container may not allow the extended attributes that hold ACLs.
        "vfs objects": "dfs_samba4 acl_xattr xattr_tdb",
    }
    provision = (
        f"samba-tool domain provision {config} --targetdir={provider.home} --realm=EXAMPLE.ORG --domain=EXAMPLE --host-name=dc1 --dns-backend=NONE --quiet"
    )
    subprocess.run([*provision.split(), f"--adminpass={SECRET}", *(f"--option={name}={value}" for name, value in options.items())], check=True, timeout=900)
    node.variables["SMB_CONF_PATH"] = f"{provider.home}/etc/smb.conf"
    for command in [
        f"user create alice {SECRET}",
        f"user create bob {SECRET}",
        f"user create ipek {SECRET} --given-name=İpek --surname=ΠΑΠΑΣ",
        *(f"group add {group}" for group in ["engineers", "backend", "staff"]),
        "group addmembers engineers alice,bob,backend",
        "group addmembers backend ipek",
        "group addmembers staff 'Domain Users'",
    ]:
        node.run(f"samba-tool {command}")
    provider.start(f"samba {config} --foreground --no-process-group --debug-stdout --model=single", wait=False)
    provider.wait_for(": </dev/tcp/127.0.0.1/636")

    node.start("SSL_CERT_FILE=ca.crt minikv server")
    node.values = {
        "dc1.example.org": "127.0.0.1 --sync-interval 5s",
        "user create minikv": f"user create minikv {SECRET}",
        "minikv login": "<password.txt minikv login",
    }
    as_root = node.variables
    findings = node.follow(PAGE, "samba-tool", "idp add ad")
    expect("alice", node.run(f"{WRITE} && minikv whoami"))
    node.variables = as_root
    alice, bob, ipek = (f"({node.run(f'minikv login --user {user}')}\n{WRITE})" for user in ["alice", "bob", "ipek"])
    for write, change in [(alice, "disable alice"), (bob, "setexpiry bob --days=0")]:
        node.run(write)
        node.run(f"samba-tool user {change}")
        node.wait_for(f"! {write}")
    node.run(ipek)
    for group in ["domain users", "staff"]:
        expect(f"group: ad:cn={group},cn=users,", findings)


def main() -> None:
    scenarios = {"keycloak": keycloak, "samba": samba}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("provider", choices=scenarios)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "--isolated"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    passed = run(options.binary.resolve(strict=True), scenarios[options.provider]) == "passed"
    print(f"{passed:d} passed, {not passed:d} failed")
    sys.exit(not passed)


if __name__ == "__main__":
    main()
