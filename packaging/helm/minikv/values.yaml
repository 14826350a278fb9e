# 1 node, or a cluster of 3 or 5. A single node can later be expanded to three; its data stays in place.
replicas: 3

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

# Additional volumes per node that store large objects with erasure coding (docs/drives.md). `storage` then holds metadata, small objects
# and recent writes.
drives:
  count: 0
  size: 1Ti
  className: ""

tls:
  # A Secret of type kubernetes.io/tls, used for both ports. Its certificate must include the service's names. A new one is loaded without a restart.
  existingSecret: ""
  # Whether that Secret also contains the CA, as `ca.crt`.
  hasCa: false

# Protects the master keys. See docs/key-management.md.
kms:
  # A Secret whose entries become variables: MINIKV_VAULT_* or MINIO_KMS_*.
  existingSecret: ""
  # A Secret with Vault's CA, as `ca.crt`.
  caSecret: ""
  # An existing service account, whose token is mounted for Vault's Kubernetes login.
  serviceAccount: ""

# Buckets that each node creates at startup if they do not exist.
buckets: []

# Tenants, buckets, policies, groups, users and keys that each node creates or updates at startup. See docs/apply.md.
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
  interval: 30s

resources:
  requests:
    cpu: 250m
    memory: 512Mi
nodeSelector: {}
tolerations: []
podAnnotations: {}
