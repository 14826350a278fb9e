# 1 node, or a cluster of 3 or 5. A store of one node can become one of three later: its data stays where it is.
replicas: 3

image:
  # Build it with docker/Dockerfile, and push it to your registry.
  repository: minikv
  # By default the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

rootCredentials:
  # A Secret of yours with `access-key` and `secret-key`. Without one the first installation makes a random secret key and keeps it. Tools that
  # only render the chart (Argo CD) would make another one each time: with them, name a Secret here.
  existingSecret: ""

storage:
  size: 100Gi
  # By default that of the cluster. It must be a disk on which an fsync counts.
  className: ""

tls:
  # A Secret of type kubernetes.io/tls, for both ports. Its certificate needs the names of the service. A new one is taken without a restart.
  existingSecret: ""
  # Whether that Secret also has the CA, as `ca.crt`.
  hasCa: false

# Buckets that are there after the installation.
buckets: []

# Users with buckets of their own. Others are made while the store runs: minikv user create, minikv access-key create.
users: []
#  - accessKey: ALICESKEY
#    secretKey: at-least-8-characters
#    tenant: photos

# More settings, as in config.example.toml.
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

# hard: two nodes of the store never run on one machine. soft: only if there is no other.
antiAffinity: hard

# Lets only the nodes of this store reach port 9002.
networkPolicy: true

metrics:
  # For the Prometheus operator. It opens /metrics to everybody who reaches port 9001.
  serviceMonitor: false
  interval: 30s

resources:
  requests:
    cpu: 250m
    memory: 512Mi
nodeSelector: {}
tolerations: []
podAnnotations: {}
