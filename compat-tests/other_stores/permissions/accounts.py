"""Makes the same random admin calls on both servers, and tracks the users, groups, policies and keys that result."""

import json
from dataclasses import dataclass, field
from random import Random

from minio.crypto import encrypt

from . import generate
from .client import ROOT, Client, Key, Request, admin_call
from .generate import Statement, document, rule
from .providers import LDAP_GROUPS, LDAP_USERS, OPENID_USERS, PASSWORD, Issuer

# The last four are built into minikv, and two of them into MinIO.
POLICY_NAMES = ["one", "two", "three", "readwrite", "readonly", "admin", "operator"]
# A session policy is in AWS's dialect, so these statements mean the same in both.
SESSION_POLICY = [rule("Allow", "*", "*"), rule("Deny", "Put*", "data*")]


@dataclass
class Holder:
    """A user or a group."""

    name: str
    policies: list[str] = field(default_factory=list)
    groups: list[Holder] = field(default_factory=list)
    enabled: bool = True


@dataclass
class Caller:
    source: str
    kind: str
    user: Holder
    key: Key | None = None
    # The STS request, which `key` signs.
    form: dict[str, str] = field(default_factory=dict)
    restriction: list[Statement] = field(default_factory=list)
    sessions: dict[Client, Key | None] = field(default_factory=dict)

    def key_for(self, server: Client) -> Key | None:
        if not self.form:
            return self.key
        if not self.sessions.get(server):
            self.sessions[server] = server.assume_role(self.form, self.key)
        return self.sessions[server]

    def policy_names(self) -> list[str]:
        return sorted({name for holder in [self.user, *self.user.groups] for name in holder.policies})


def sealed(value: object, key: Key = ROOT) -> bytes:
    return encrypt(json.dumps(value).encode(), key.secret)


def exportable(statements: list[Statement]) -> list[Statement]:
    """This release of MinIO evaluates NotAction, but cannot read it back from its disk."""
    return [one for one in statements if "NotAction" not in one]


def put_policy(name: str, statements: list[Statement]) -> Request:
    return admin_call("PUT", "add-canned-policy", document(statements), name=name)


class Accounts:
    """MinIO has either local or LDAP users, and OpenID Connect users in both cases. It is the first of `servers`."""

    def __init__(self, random: Random, servers: list[Client], issuer: Issuer, has_ldap: bool) -> None:
        self.random, self.servers, self.has_ldap = random, servers, has_ldap
        self.policies: dict[str, list[Statement]] = {}
        self.callers: list[Caller] = []
        self.only_in_minio: list[Caller] = []
        self.groups = [Holder(name) for name in (LDAP_GROUPS if has_ldap else ["staff", "temps"])]
        for name in POLICY_NAMES:
            self.define(name)
        self.users = [self.add_ldap_user(name) if has_ldap else self.add_local_user(name) for name in LDAP_USERS]
        if not has_ldap:
            for user, group in zip(self.users, self.groups):
                self.toggle_membership(user, group)
        for holder in self.users + self.groups:
            self.set_policies(holder)
        self.add_service_account(self.callers[0], [])
        self.add_service_account(self.callers[2], [rule("Allow", "*", "*"), *exportable([generate.statement(random, "Deny")])])
        for subject, form in zip(OPENID_USERS, ['"{},{}"', '["{}", "unknown, {}"]', '[" {} ", "{}"]']):
            user = Holder(subject, random.sample(POLICY_NAMES, 2))
            token = issuer.token(subject, json.loads(form.format(*user.policies)))
            self.callers.append(Caller("OpenID Connect", "session", user, form={"Action": "AssumeRoleWithWebIdentity", "WebIdentityToken": token}))
        if not has_ldap:
            self.add_service_account(self.callers[-len(OPENID_USERS)], [])

    def call(self, request: Request) -> None:
        for server in self.servers:
            server.require(request)

    def define(self, name: str) -> None:
        self.policies[name] = generate.policy(self.random)
        self.call(put_policy(name, self.policies[name]))

    def export(self) -> bytes:
        for name, statements in self.policies.items():
            self.policies[name] = exportable(statements)
            self.call(put_policy(name, self.policies[name]))
        return self.servers[0].require(admin_call("GET", "export-iam"))

    def add_local_user(self, name: str) -> Holder:
        user, key = Holder(name), Key(name, PASSWORD)
        self.call(admin_call("PUT", "add-user", sealed({"secretKey": PASSWORD, "status": "enabled"}), accessKey=name))
        self.callers += [Caller("local", "login", user, key), Caller("local", "session", user, key, {"Action": "AssumeRole"})]
        return user

    def add_ldap_user(self, name: str) -> Holder:
        user = Holder(LDAP_USERS[name], groups=[group for group in self.groups if name in LDAP_GROUPS[group.name]])
        form = {"Action": "AssumeRoleWithLDAPIdentity", "LDAPUsername": name, "LDAPPassword": PASSWORD}
        restricted = form | {"Policy": document(SESSION_POLICY).decode()}
        self.callers += [Caller("LDAP", "session", user, None, form), Caller("LDAP", "session", user, None, restricted, SESSION_POLICY)]
        return user

    def add_service_account(self, owner: Caller, restriction: list[Statement]) -> None:
        key = Key(f"account-{len(self.callers)}", PASSWORD)
        body = {"accessKey": key.name, "secretKey": key.secret, **({"policy": json.loads(document(restriction))} if restriction else {})}
        # In MinIO, a Deny with NotAction would also forbid creating the key.
        for name in owner.policy_names():
            self.call(put_policy(name, []))
        account = Caller(owner.source, "service account", owner.user, key, restriction=restriction)
        signer, _ = (owner.key_for(server) for server in self.servers)
        assert signer, f"{owner.user.name} cannot sign in"
        call, servers, callers = "add-service-account", self.servers, self.callers
        # minikv does not accept temporary credentials for admin calls.
        if owner.source == "LDAP":
            call, signer, body["targetUser"] = f"idp/ldap/{call}", ROOT, owner.form["LDAPUsername"]
        elif owner.form:
            servers, callers = servers[:1], self.only_in_minio
        request = admin_call("PUT", call, sealed(body, signer))
        for server in servers:
            server.require(request, signer)
        callers.append(account)
        for name in owner.policy_names():
            self.define(name)

    def set_policies(self, holder: Holder) -> None:
        holder.policies = self.random.sample(POLICY_NAMES, self.random.randint(1, 2))
        is_group = json.dumps(holder in self.groups)
        self.call(admin_call("PUT", "set-user-or-group-policy", policyName=",".join(holder.policies), userOrGroup=holder.name, isGroup=is_group))

    def toggle_policy(self, holder: Holder) -> None:
        name = self.random.choice(POLICY_NAMES + holder.policies * 3)
        call = f"idp/{'ldap' if self.has_ldap else 'builtin'}/policy/{'detach' if name in holder.policies else 'attach'}"
        request = admin_call("POST", call, sealed({"policies": [name], "group" if holder in self.groups else "user": holder.name}))
        request.headers["content-type"] = "application/octet-stream"
        self.call(request)
        holder.policies = sorted(set(holder.policies) ^ {name})

    def toggle_membership(self, user: Holder, group: Holder) -> None:
        is_member = group in user.groups
        self.call(admin_call("PUT", "update-group-members", json.dumps({"group": group.name, "members": [user.name], "isRemove": is_member}).encode()))
        (user.groups.remove if is_member else user.groups.append)(group)

    def set_enabled(self, holder: Holder, enabled: bool) -> None:
        call, parameter = ("set-group-status", "group") if holder in self.groups else ("set-user-status", "accessKey")
        self.call(admin_call("PUT", call, **{parameter: holder.name, "status": "enabled" if enabled else "disabled"}))
        holder.enabled = enabled

    def set_key_status(self, account: Caller, status: str) -> None:
        assert account.key
        # MinIO removes the key's policy unless the update repeats it.
        policy = {"newPolicy": json.loads(document(account.restriction))} if account.restriction else {}
        self.call(admin_call("POST", "update-service-account", sealed({"newStatus": status, **policy}), accessKey=account.key.name))

    def change(self) -> None:
        """Calls with an encrypted body are rare, because each one costs several Argon2 hashes."""
        random, holders = self.random, self.users + self.groups
        for holder in holders:
            if not holder.enabled:
                self.set_enabled(holder, True)
        self.define(random.choice(POLICY_NAMES))
        holder, draw = random.choice(holders), random.random()
        if draw < 0.025:
            self.toggle_policy(holder)
        elif draw < 0.04:
            self.set_key_status(random.choice([caller for caller in self.callers if caller.kind == "service account"]), random.choice(["on", "off"]))
        elif draw < 0.2:
            random.choice(self.callers).sessions.clear()
        elif draw < 0.65 or self.has_ldap:
            self.set_policies(holder)
        elif draw < 0.9:
            self.toggle_membership(random.choice(self.users), random.choice(self.groups))
        else:
            self.set_enabled(holder, False)
