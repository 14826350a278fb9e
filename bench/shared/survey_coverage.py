"""Lists every operation and command, and says why `survey.py` does not measure some of them at two sizes.

A command is in backquotes, and a route of the console is named for the first part of its path.
"""

import re
from collections.abc import Iterable

from faults.accidents.node import Node

from shared.operations_store import REPOSITORY, routed_operations

# These are in no route table.
UNROUTED = """PostObject ListenBucketNotification CorsPreflight Website S3Control AssumeRole AssumeRoleWithWebIdentity AssumeRoleWithLDAPIdentity
AssumeRoleWithClientGrants GetSessionToken GetCallerIdentity watchKeys"""

# By what measures their work.
COVERED_ELSEWHERE = {
    "the command that calls it": "beginUpkeep upkeep deleteIdentityProvider purgePlan purgeTenant "
    "drainDrive drives erasure flushDrives purgeDrives recover recoveryPlan removeDrive setScheme",
    "the route that it calls": "`bucket snapshot create` `replication resync` `user delete` `watch` minio:RemoveUser minio:KeysOfLdapUser",
    "the same operation over HTTP": "grpc:Get grpc:GetMany grpc:Put grpc:Range grpc:Batch grpc:Transact grpc:Watch grpc:WatchValues",
    "PutObject, GetObject, and the CORS rules and tags of a bucket": "PostObject Website CorsPreflight S3Control",
    "backup.sh": "`backup` `restore` beginBackup keepBackup readBackup endBackup",
    "drives.py": "UploadPart `drive replace` replaceDrive",
    "import_rerun.py and move.py": "`import`",
    "recovery.sh, which copies replicas": "`cluster drain` `cluster remove` `cluster replicas` `rebalance` changeNode setReplicas rebalance",
    "restart.sh": "`server`",
    "standby.py": "compareBackup",
}

# Their input and output are small, or limited to a few items. `single_calls` and `single_commands` measure most of them once.
NO_SIZE = """
AssumeRole AssumeRoleWithClientGrants AssumeRoleWithLDAPIdentity AssumeRoleWithWebIdentity CreateBucket CreateMultipartUpload
DeleteBucketAnalyticsConfiguration DeleteBucketCors DeleteBucketEncryption DeleteBucketIntelligentTieringConfiguration DeleteBucketInventoryConfiguration
DeleteBucketLifecycle DeleteBucketMetricsConfiguration DeleteBucketOwnershipControls DeleteBucketPolicy DeleteBucketReplication DeleteBucketTagging
DeleteBucketWebsite DeleteObjectTagging DeletePublicAccessBlock GetBucketAccelerateConfiguration GetBucketAcl GetBucketAnalyticsConfiguration
GetBucketEncryption GetBucketIntelligentTieringConfiguration GetBucketInventoryConfiguration GetBucketLocation GetBucketLogging
GetBucketMetricsConfiguration GetBucketOwnershipControls GetBucketRequestPayment GetBucketVersioning GetCallerIdentity GetObjectAcl GetObjectLegalHold
GetObjectLockConfiguration GetObjectRetention GetObjectTagging GetPublicAccessBlock GetSessionToken HeadBucket ListBucketAnalyticsConfigurations
ListBucketIntelligentTieringConfigurations ListBucketInventoryConfigurations ListBucketMetricsConfigurations PutBucketAccelerateConfiguration PutBucketAcl
PutBucketEncryption PutBucketLogging PutBucketOwnershipControls PutBucketRequestPayment PutBucketVersioning PutObjectAcl PutObjectLegalHold
PutObjectLockConfiguration PutObjectRetention PutObjectTagging PutPublicAccessBlock RestoreObject

addDrive addGroupMember addReplication backupHistory changeAccessKey changeGroup changeImpact changePolicy changeQuota changeSelfService changeUser clock
cluster compression confirmClock createAccessKey createGroup createTenant createUser deleteAccessKey deleteGroup deleteKey deletePolicy
deleteTenant dismissFailures editAccessKey explainRequest forgetStandby gatewayToken gatewayTokens grantBucket healthLive healthReady
identityProviders introduce joinToken live openapi policy putIdentityProvider putPolicy putSite putTarget quota ready rebalancePlan removeGroupMember
removeReplication renewKey reportBackup reportStandby resumeTenant revokeBucket revokeGatewayToken revokeSession rotateAccessKey scheduleSnapshots
setCompression setQuota setRateLimits setSnapshots standbys suspendTenant testIdentityProvider testSite testTarget traffic unscheduleSnapshots unsetQuota
upgrade whoami minio:AddUser minio:EditKey minio:GetQuota minio:KeyInfo minio:NewKey minio:PolicyInfo minio:PutPolicy minio:RemoveKey minio:RemovePolicy
minio:SetGroupStatus minio:SetQuota minio:SetUserStatus minio:UserInfo console:ca.pem console:clients console:links console:providers console:rights
grpc:Delete grpc:Renew

`access-key create` `access-key delete` `access-key disable` `access-key enable` `access-key rotate` `access-key token` `bucket compression` `bucket create`
`bucket grant` `bucket revoke` `bucket snapshot schedule` `bucket versioning` `client-config` `clock confirm` `clock status` `cluster check-removed`
`cluster maintenance` `cluster status` `cluster token` `cluster undrain` `cluster upgrade` `completion` `config example` `config show` `credentials show`
`dev-cluster` `drive add` `drive snapshot set` `env` `explain` `group create` `group delete` `group disable` `group enable` `health` `idp add` `idp ls`
`idp test` `key add` `key list` `key protect` `key rotate` `key unprotect` `login` `man` `policy allow` `policy attach` `policy delete` `policy detach`
`policy get` `policy put` `profile add` `profile delete` `profile ls` `quota get` `quota set` `quota unset` `replication add` `replication dismiss`
`replication remove` `share` `site add` `site delete` `site test` `stat` `target add` `target delete` `target test` `tenant create` `tenant resume`
`tenant suspend` `user create` `user disable` `user enable` `user self-service` `version` `whoami`
"""


def split(names: str) -> set[str]:
    return set(re.findall(r"`[^`]+`|\S+", names))


def everything(node: Node) -> set[str]:
    def found(path: str, pattern: str, name: str) -> set[str]:
        matches = re.findall(pattern, (REPOSITORY / path).read_text(), re.MULTILINE)
        assert matches, f"{path} has changed its form"
        return set(map(name.format, matches))

    commands = found("docs/reference/cli-reference.md", r"^### minikv (.+)", "`{}`")
    console = found("gateway/admin/src/console/mod.rs", r'"/console/v1/([\w.-]+)', "console:{}")
    return routed_operations(node) | commands | console | found("proto/minikv/kv.proto", r"^ *rpc (\w+)", "grpc:{}") | split(UNROUTED)


def gaps(node: Node, measured: Iterable[str]) -> list[str]:
    """`measured` may include variants, such as "getKeys of plain values"."""
    known, excused = everything(node), split(" ".join([NO_SIZE, *COVERED_ELSEWHERE.values()]))
    names = {re.findall(r"`[^`]+`|\S+", name)[0] for name in measured}
    missing = [f"{name} is neither measured nor listed in survey_coverage.py" for name in sorted(known - names - excused)]
    return missing + [f"{name} is not an operation or command" for name in sorted((names | excused) - known)]
