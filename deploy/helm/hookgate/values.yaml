# The guide is docs/deploy/platforms.md#kubernetes. No value holds a secret: they name Secrets that exist already.

image:
  repository: ghcr.io/hookgate/hookgate
  # The default is the chart's appVersion.
  tag: ""
  # "sha256:…" pins the image, whatever the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The text of hookgate.toml: `--set-file config=hookgate.toml`. A change replaces the pods.
# The chart sets the listeners' addresses, the roles, `database.url` and `intake.folder` itself.
config: ""

database:
  # Required: the Secret, and its key, with the Postgres URL.
  secretName: ""
  secretKey: DATABASE_URL

# Names of Secrets whose keys become variables, for `{ env = "KEY" }` in the configuration.
envSecrets: []
# Names of Secrets whose keys become files, for `{ file = "/run/secrets/NAME/KEY" }`.
fileSecrets: []
# More variables, written as in a container's `env`.
env: []

# Off: each pod has all roles, and `gateway` applies. On: `ingest` and `worker` apply.
splitRoles: false

# For the memory that your limits need, see docs/reference/requests.md#memory.
gateway:
  replicas: 2
  resources:
    requests: { cpu: 100m, memory: 256Mi }
ingest:
  replicas: 2
  resources:
    requests: { cpu: 100m, memory: 256Mi }
worker:
  replicas: 2
  resources:
    requests: { cpu: 100m, memory: 256Mi }

# By default, each pod that receives webhooks keeps its intake log in an emptyDir.
# With `intake.log = "local"` in the configuration, it gets this persistent volume instead.
# With "s3" no pod has either: see deploy/cluster/values.yaml.
# Kubernetes refuses to change these two later.
intakeVolume:
  # At least twice `intake.size`.
  size: 3Gi
  # The default is the cluster's. Choose one whose volumes outlive their node.
  storageClassName: ""

# Checks the configuration and updates the schema before each install, upgrade and rollback.
migration:
  # Set these if migrations need another URL: one that avoids a pooler, or that of the schema's owner.
  database:
    secretName: ""
    secretKey: DATABASE_URL
  resources:
    requests: { cpu: 100m, memory: 128Mi }
  # For example, to keep a service mesh's proxy out of the job.
  podAnnotations: {}

# The public port.
service:
  type: ClusterIP
  port: 8080
  annotations: {}
  # "Local" keeps the senders' addresses behind a LoadBalancer, as `allow_from` needs.
  externalTrafficPolicy: ""

# Routes /in to the public port, and nothing else.
ingress:
  enabled: false
  host: ""
  className: ""
  tlsSecretName: ""
  # The chart raises the NGINX controllers' body limit to the largest `max_body`, unless you set it here.
  annotations: {}

# Opens the API, the dashboard and /metrics to the cluster, on port 8081. It needs an [[operator.token]] or a sign-in.
# `kubectl exec` and `kubectl port-forward` work without it.
operatorService:
  enabled: false

disruptionBudget:
  enabled: true
  maxUnavailable: 1

# "[::]" in a cluster with IPv6.
listenAddress: 0.0.0.0
# How long a stopping pod still takes requests, so that load balancers can notice.
drainSeconds: 5

# An account that exists already, such as one with an AWS role for the bucket. hookgate does not call the Kubernetes API.
serviceAccountName: ""
# On OpenShift, which assigns the ids, set these three to null.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# The default spreads each workload's pods over the nodes, where possible.
topologySpreadConstraints: []
