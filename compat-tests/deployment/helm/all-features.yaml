# Enables all of the chart's features at once.
replicas: 5
image: { repository: registry.example.com/minikv, tag: "1", pullPolicy: Always }
imagePullSecrets: [{ name: registry }]
rootCredentials: { existingSecret: root }
storage: { size: 1.5Ti, className: fast }
drives: { count: 3, size: 8Ti, className: large }
tls: { existingSecret: certificate, hasCa: true }
buckets: [photos, backups.2026, "assets:download"]
state: { users: [{ name: app }], keys: [{ access-key: APPKEY, user: app, secret-file: /secrets/app }] }
stateSecret: keys
users: [{ accessKey: ALICESKEY, secretKey: 'with "quotes" and \', tenant: photos }]
config: |
  region = "eu-central-1"
  [limits]
  connections = 5000
service: { type: LoadBalancer, annotations: { a: b } }
ingress: { enabled: true, className: nginx, host: s3.example.com, tlsSecret: public, annotations: { a: b } }
antiAffinity: soft
metrics: { serviceMonitor: true }
nodeSelector: { disk: ssd }
tolerations: [{ key: storage, operator: Exists }]
podAnnotations: { a: b }
backup: { enabled: true, passwordSecret: sealed, s3: { url: "s3://vault/minikv", endpoint: "https://s3.example.org", existingSecret: offsite, caSecret: offsite-ca } }
kms: { existingSecret: vault, caSecret: vault-ca, serviceAccount: minikv }
affinity: { nodeAffinity: { preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 1, preference: {} }] } }
topologySpreadConstraints: [{ maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule }]
priorityClassName: storage
podLabels: { tier: data, app.kubernetes.io/name: other }
commonLabels: { team: storage, app.kubernetes.io/instance: other }
podSecurityContext: { runAsUser: null, fsGroup: 0 }
securityContext: { readOnlyRootFilesystem: false }
extraEnv: [{ name: MINIKV_ZONE, value: east }]
extraEnvFrom: [{ configMapRef: { name: settings } }]
extraVolumes: [{ name: scratch, emptyDir: {} }]
extraVolumeMounts: [{ name: scratch, mountPath: /scratch }]
