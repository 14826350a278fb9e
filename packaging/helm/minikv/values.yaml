# 1 node, or a cluster of 3 or 5. It can grow at any time, and shrink from 5 to 3. See docs/operations/kubernetes.md.
replicas: 3
# Refuses an upgrade or rollback that would stop members of the cluster. Turn it off for an image of release 0.4 or older.
scaleDownCheck: true
# The name of the StatefulSet, and the prefix of other names. Defaults to RELEASE-minikv. Changing it creates a new, empty store.
fullnameOverride: ""

image:
  # Build it with docker/Dockerfile, and push it to your registry.
  repository: minikv
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

rootCredentials:
  # An existing Secret with `access-key` and `secret-key`. If unset, the first installation generates a random secret key and keeps it. Tools that
  # only render the chart (Argo CD) would generate a new key each time, so set this if you use one.
  existingSecret: ""

storage:
  size: 100Gi
  # Defaults to the cluster's default storage class. The disk must honor fsync.
  className: ""

# Additional volumes per node that store large objects with erasure coding (docs/operations/drives.md). `storage` then holds metadata, small objects
# and recent writes.
drives:
  count: 0
  size: 1Ti
  className: ""

# Choose at most one of auto, certManager and existingSecret.
tls:
  # Generates a CA and a certificate, valid for ten years. Tools that only render the chart (Argo CD) would replace them each time.
  auto: false
  certManager:
    # An issuer that can certify names inside the cluster and supplies `ca.crt`, such as { kind: ClusterIssuer, name: internal }.
    issuerRef: {}
  # DNS names for auto and certManager, besides those of the service and the pods.
  extraNames: []
  # A Secret of type kubernetes.io/tls, used for both ports. Its certificate must include the service's names. A new one is loaded without a restart.
  existingSecret: ""
  # Whether that Secret also contains the CA, as `ca.crt`.
  hasCa: false

# A CronJob that backs up the store. See docs/operations/backup.md.
backup:
  enabled: false
  schedule: "0 */6 * * *"
  # The longest gap in `schedule`. It tells the store when a backup is overdue.
  every: 6h
  keep: 28
  verifyEvery: 7d
  # A Secret whose entry `password` encrypts a new destination. Keep a copy of it outside the cluster.
  passwordSecret: ""
  # The destination is `s3`, an existing claim, or else a new claim that outlives the release. Choose storage that does not fail with
  # the store's. A new claim may be Pending until the first backup, which blocks `helm --wait`.
  existingClaim: ""
  size: 200Gi
  className: ""
  s3:
    # s3://BUCKET/PREFIX
    url: ""
    endpoint: ""
    # A Secret whose entries become variables: MINIKV_BACKUP_ACCESS_KEY and MINIKV_BACKUP_SECRET_KEY.
    existingSecret: ""
    # A Secret with that store's CA, as `ca.crt`.
    caSecret: ""
    # A new destination needs `passwordSecret`, or this. Without a password, anyone who can read the bucket gets the data and the root key.
    allowUnencrypted: false
  # Without TLS, the job reaches pod 0 with `kubectl port-forward`. An upgrade that waits for a pod also uses this image.
  # Defaults to the official image for the cluster's version.
  kubectlImage: ""
  resources: {}

# Runs a new release as a standby of another store (docs/operations/standby.md). It needs `replicas: 1`, and the primary's root key in
# rootCredentials.existingSecret. Until the promotion, the pod serves nothing, `drives` stay empty, and `backup` and `metrics` are off.
standby:
  # The primary's HTTP port, such as https://minikv.example.org:9001.
  primary: ""
  # A Secret with the primary's CA, as `ca.crt`.
  caSecret: ""
  # Takes over, and confirms that the primary will stay off. If that is refused, the init container `promote` logs why, and waits.
  # Every new pod tries again, so either stop the primary and delete the pod, or set this back to false at once.
  # After a promotion, clear `primary` before you add replicas.
  promote: false
  # Promotes even if the data of some objects is missing.
  acceptLoss: false

# Protects the master keys. See docs/operations/key-management.md.
kms:
  # A Secret whose entries become variables: MINIKV_VAULT_* or MINIO_KMS_*.
  existingSecret: ""
  # A Secret with Vault's CA, as `ca.crt`.
  caSecret: ""
  # An existing service account, whose token is mounted for Vault's Kubernetes login.
  serviceAccount: ""

# Buckets that each node creates at startup if they do not exist. NAME:download, NAME:upload and NAME:public allow anonymous access.
buckets: []

# Tenants, buckets, policies, groups, users and keys that each node creates or updates at startup. See docs/guides/apply.md.
state: {}
#  buckets: [{ name: photos, versioning: enabled }]
#  users: [{ name: app, policies: [readwrite] }]
#  keys: [{ access-key: APPKEY, user: app, secret-file: /secrets/app }]
# A Secret to mount at /secrets, for secret-file. After you change its contents, restart the nodes.
stateSecret: ""

# Users with their own buckets. To add more at runtime, use minikv user create and minikv access-key create.
users: []
#  - accessKey: ALICESKEY
#    secretKey: at-least-8-characters
#    tenant: photos

# Additional settings, as in config.example.toml.
config: ""

service:
  type: ClusterIP
  annotations: {}

ingress:
  # For S3, port 9000.
  enabled: false
  className: ""
  host: ""
  tlsSecret: ""
  # Added to the chart's own annotations, which remove NGINX's limit on request bodies. Yours take precedence.
  annotations: {}

# hard: two nodes never run on the same machine. soft: they do only if no other machine is available.
antiAffinity: hard

# Allows only this store's nodes to reach port 9002.
networkPolicy: true

metrics:
  # For the Prometheus operator. Makes /metrics available to any client that can reach port 9001.
  serviceMonitor: false
  # Adds the alerting rules.
  prometheusRule: false
  # A Secret whose key `token` is from `mc admin prometheus generate`. Without it, there are no metrics of buckets.
  tokenSecret: ""
  interval: 30s

resources:
  requests:
    cpu: 250m
    memory: 512Mi
nodeSelector: {}
tolerations: []
# A podAntiAffinity here replaces that of `antiAffinity`.
affinity: {}
# A constraint without a labelSelector selects this store's pods.
topologySpreadConstraints: []
priorityClassName: ""

podAnnotations: {}
podLabels: {}
# For all resources except the volume claims.
commonLabels: {}

# These override the defaults, which run as user 65532 and meet the restricted Pod Security Standard. null removes a field.
podSecurityContext: {}
securityContext: {}

# Added to the env, envFrom, volumes and volumeMounts of the nodes.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
