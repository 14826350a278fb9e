"""Tests MinIO's admin API with minio-py. The same checks pass against MinIO itself.

  PYTHONPATH=compat-tests python compat-tests/other_stores/migration/minio_admin_api.py SERVER

SERVER is the minikv or minio binary. Requires minio-py, boto3, mc and slapd.
"""

import io
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

from minio import Minio, MinioAdmin
from minio.credentials import LdapIdentityProvider, StaticProvider
from minio.error import MinioAdminException, S3Error

from harness import Process, free_port, is_listening
from other_stores.migration.identities import ROOT, check, in_empty_home, mc, run, start

VARIABLES = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1], "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
SECRET = "a-long-secret"
# What Go clients, such as the Terraform provider, send for a key without a policy or an expiry.
NO_POLICY, NEVER = {"Version": "", "Statement": None}, "1970-01-01T00:00:00Z"


def allowing(action):
    return {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": [action], "Resource": ["arn:aws:s3:::*"]}]}


class Endpoint:
    """The clients of a server that is started with MinIO's command line."""

    def __init__(self, stack, binary, directory, variables):
        self.url = start(stack, [binary, "server", directory, "--console-address", "127.0.0.1:0"], VARIABLES | variables)
        self.root = self.client(MinioAdmin, StaticProvider(*ROOT))
        self.client(Minio, StaticProvider(*ROOT)).make_bucket("photos")

    def client(self, kind, key):
        credentials = StaticProvider(key, SECRET) if isinstance(key, str) else key
        return kind(endpoint=self.url.removeprefix("http://"), credentials=credentials, secure=False, region="us-east-1" if kind is Minio else "")

    def may_write(self, key):
        try:
            self.client(Minio, key).put_object("photos", "a", io.BytesIO(b"abc"), 3)
        except S3Error as error:
            assert error.response.status == 403, error
            return False
        return True


def error_of(call, *arguments, **options):
    try:
        call(*arguments, **options)
    except MinioAdminException as error:
        return str(error)
    return ""


def users_and_groups(server):
    admin = server.root
    admin.policy_add("all", policy=allowing("s3:*"))
    check("a policy is read back", json.loads(admin.policy_info("all")) == allowing("s3:*") == json.loads(admin.policy_list())["all"])
    admin.group_add("staff", [])
    for what, change, is_allowed in [
        ("user_add", lambda: admin.user_add("ann", SECRET), False),
        ("policy_set", lambda: admin.policy_set("all", user="ann"), True),
        ("user_disable", lambda: admin.user_disable("ann"), False),
        ("user_enable", lambda: admin.user_enable("ann"), True),
        ("policy_set to none", lambda: admin.policy_set("", user="ann"), False),
        ("attach_policy", lambda: admin.attach_policy(["all"], group="staff"), False),
        ("group_add", lambda: admin.group_add("staff", ["ann"]), True),
        ("group_disable", lambda: admin.group_disable("staff"), False),
        ("group_enable", lambda: admin.group_enable("staff"), True),
    ]:
        change()
        check(f"{what} takes effect", server.may_write("ann") == is_allowed)
    check("users are listed", list(json.loads(admin.user_list())) == ["ann"] and json.loads(admin.user_info("ann"))["memberOf"] == ["staff"])
    check("groups are listed", json.loads(admin.group_list()) == ["staff"] and json.loads(admin.group_info("staff"))["policy"] == "all")
    check("a policy's holders are listed", json.loads(admin.get_policy_entities([], [], ["all"]))["policyMappings"][0]["groups"] == ["staff"])


def service_accounts(server):
    ann = server.client(MinioAdmin, "ann")
    tomorrow = f"{datetime.now(UTC) + timedelta(days=1):%FT%TZ}"
    ann.add_service_account(access_key="app", secret_key=SECRET, name="app", policy=allowing("s3:GetObject"), expiration=tomorrow)
    key = json.loads(ann.get_service_account("app"))
    check("a key has its user, name and policy", (key["parentUser"], key["name"]) == ("ann", "app") and not server.may_write("app"), key)
    check("a key keeps its exact expiry", datetime.fromisoformat(key["expiration"]) == datetime.fromisoformat(tomorrow), key)
    check("a key cannot lift its own limits", error_of(server.client(MinioAdmin, "app").update_service_account, access_key="app", policy=NO_POLICY))
    server.root.update_service_account(access_key="app", policy=NO_POLICY, expiration=NEVER)
    key = json.loads(ann.get_service_account("app"))
    check("policy and expiry are removed", key["impliedPolicy"] and not key.get("expiration") and server.may_write("app"), key)
    server.root.update_service_account(access_key="app", status="off")
    check("a key is disabled", not server.may_write("app"))
    new = json.loads(ann.add_service_account(policy=NO_POLICY, expiration=NEVER))["credentials"]
    check("a key with empty values inherits", server.may_write(StaticProvider(new["accessKey"], new["secretKey"])))
    check("keys are listed without the login", {"app", new["accessKey"]} == {key["accessKey"] for key in json.loads(server.root.list_service_account("ann"))["accounts"]})
    server.root.add_service_account(access_key="of-root", secret_key=SECRET)
    check("a key of root names root as its parent", json.loads(server.root.get_service_account("of-root"))["parentUser"] == ROOT[0])


def built_in_names(server):
    admin = server.root
    admin.user_add("bob", SECRET)
    check("admin is not built in", "XMinioAdminNoSuchPolicy" in error_of(admin.attach_policy, ["admin"], user="bob"))
    admin.attach_policy(["readwrite"], user="bob")
    for name in ["readwrite", "admin"]:
        admin.policy_add(name, policy=allowing("s3:GetObject"))
        check(f"the definition of {name} grants no write access", not server.may_write("bob"))
        error = error_of(admin.attach_policy, [name], user="bob")
        check(f"{name} is redefined", json.loads(admin.user_info("bob"))["policyName"] == name and not server.may_write("bob"), error)
        admin.detach_policy([name], user="bob")
        admin.policy_remove(name)
    admin.policy_remove("missing")


def usage(server, is_minikv):
    admin = server.root
    admin.bucket_quota_set("photos", 1000)
    check("a quota is set", json.loads(admin.bucket_quota_get("photos"))["quota"] == 1000)
    admin.bucket_quota_clear("photos")
    check("a quota is cleared", json.loads(admin.bucket_quota_get("photos"))["quota"] == 0)
    check("the server is online", json.loads(admin.info())["mode"] == "online")
    account = json.loads(server.client(MinioAdmin, "ann").account_info())
    access = {bucket["name"]: bucket["access"] for bucket in account["Buckets"]}
    check("a user sees its account", (account["AccountName"], account["Policy"]) == ("ann", allowing("s3:*")) and all(access["photos"].values()), account)
    check("a user may not read all usage", "AccessDenied" in error_of(server.client(MinioAdmin, "ann").get_data_usage_info))
    # MinIO reports usage only after its next scan.
    if is_minikv:
        check("usage is current", json.loads(admin.get_data_usage_info())["bucketsUsageInfo"]["photos"] == {"size": 3, "objectsCount": 1})
        check("root's account has sizes", [bucket["size"] for bucket in json.loads(admin.account_info())["Buckets"] if bucket["name"] == "photos"] == [3])


def removal(admin):
    admin.detach_policy(["all"], group="staff")
    admin.group_remove("staff", ["ann"])
    for remove, read, name, code, text in [
        (admin.delete_service_account, admin.get_service_account, "app", "XMinioInvalidIAMCredentials", "The specified service account is not found"),
        (admin.group_remove, admin.group_info, "staff", "XMinioAdminNoSuchGroup", "The specified group does not exist"),
        (admin.user_remove, admin.user_info, "ann", "XMinioAdminNoSuchUser", "The specified user does not exist"),
        (admin.policy_remove, admin.policy_info, "all", "XMinioAdminNoSuchPolicy", "The canned policy does not exist"),
    ]:
        remove(name)
        error = error_of(read, name)
        check(f"a removed item returns {code}", code in error and text in error, error)


def start_directory(stack):
    port = free_port()
    address = f"127.0.0.1:{port}"
    Path("slapd.conf").write_text("include /etc/ldap/schema/core.schema\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\ndatabase mdb\nsuffix o=x\ndirectory .\n")
    entries = [
        "o=x\nobjectClass: organization",
        *(f"ou={unit},o=x\nobjectClass: organizationalUnit" for unit in ["people", "groups"]),
        f"cn=dan,ou=people,o=x\nobjectClass: person\nsn: dan\nuserPassword: {SECRET}",
        "cn=staff,ou=groups,o=x\nobjectClass: groupOfNames\nmember: cn=dan,ou=people,o=x",
    ]
    run("/usr/sbin/slapadd", "-f", "slapd.conf", data="".join(f"dn: {entry}\n\n" for entry in entries).encode())
    slapd = stack.enter_context(Process(["/usr/sbin/slapd", "-d", "none", "-f", "slapd.conf", "-h", f"ldap://{address}"], Path("slapd.log"), {}))
    slapd.ready_when(lambda: is_listening(port))
    settings = {
        "SERVER_ADDR": address, "SERVER_INSECURE": "on", "LOOKUP_BIND_DN": "cn=dan,ou=people,o=x", "LOOKUP_BIND_PASSWORD": SECRET,
        "USER_DN_SEARCH_BASE_DN": "ou=people,o=x", "USER_DN_SEARCH_FILTER": "(cn=%s)",
        "GROUP_SEARCH_BASE_DN": "ou=groups,o=x", "GROUP_SEARCH_FILTER": "(member=%d)",
    }
    return {f"MINIO_IDENTITY_LDAP_{name}": value for name, value in settings.items()}


def directory_users(server):
    admin, dan, staff = server.root, "cn=dan,ou=people,o=x", "cn=staff,ou=groups,o=x"
    session = LdapIdentityProvider(server.url, "dan", SECRET)
    admin.attach_policy_ldap(["readonly"], user="CN=dan, OU=people, O=x")
    check("a directory user gets a policy", not server.may_write(session))
    admin.attach_policy_ldap(["readwrite"], group=staff)
    check("a directory group gets a policy", server.may_write(session))
    holders = json.loads(mc(server.url, ROOT, "--json idp ldap policy entities m --policy readwrite"))["result"]
    check("a policy's holders are listed by DN", holders["policyMappings"][0]["groups"] == [staff], holders)
    mc(server.url, ROOT, f"idp ldap accesskey create m dan --access-key of-dan --secret-key {SECRET}")
    check("a directory user gets a key", server.may_write("of-dan"))
    for listed in [json.loads(admin.list_access_keys_ldap(dan, "svcacc-only")), json.loads(admin.list_access_keys_ldap_bulk([dan], "svcacc-only", False))[dan]]:
        check("its keys are listed", [key["accessKey"] for key in listed["serviceAccounts"]] == ["of-dan"], listed)
    admin.detach_policy_ldap(["readwrite"], group=staff)
    check("a directory group loses a policy", not server.may_write("of-dan"))
    check("an unknown user name is rejected", error_of(admin.attach_policy_ldap, ["readwrite"], user="nobody"))


def main(stack, binary):
    server = Endpoint(stack, binary, "local", {})
    users_and_groups(server)
    service_accounts(server)
    usage(server, b"minikv" in run(binary, "--version"))
    built_in_names(server)
    removal(server.root)
    directory_users(Endpoint(stack, binary, "directory", start_directory(stack)))


if __name__ == "__main__":
    in_empty_home(main)
