# Number of nodes; three or five survive the loss of one or two. Before you lower it, remove a node (docs/kubernetes.md).
replicas: 3

image:
  repository: message-hub
  # The chart's appVersion, unless you set another one.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

secret:
  # An existing Secret whose keys are environment variables: SECRET_KEY, and DATABASE_URL, RABBITMQ_URL or REDIS_URL if you
  # use them. Set it if templates are rendered without access to the cluster, as Argo CD does. After a change to the Secret,
  # restart the nodes: kubectl rollout restart statefulset/NAME
  existing: ""
  # Otherwise the chart makes a Secret with these variables. SECRET_KEY is generated if it is not here; upgrades and an
  # uninstallation keep it. An uninstallation deletes the other variables.
  values: {}

# Any setting, by section and name; `message-hub config default` explains them. Examples:
#   delivery: { max_retries: 5 }
#   ui: { sso: { issuer: company, url: "https://hub.example.com" } }
settings: {}

# The `iss` of this cluster's service-account tokens. With it, the hub trusts those for the audience `message-hub` as the issuer
# `cluster`, and `settings.auth.grants` says what they may do (docs/kubernetes.md). To find it:
#   kubectl get --raw /.well-known/openid-configuration | jq -r .issuer
serviceAccountIssuer: ""

# Encryption (docs/encryption.md).
tls:
  # A Secret with `tls.crt`, `tls.key` and `ca.crt`, for all nodes. Its certificate must hold the names of the pods
  # (`*.NAME-nodes.NAMESPACE.svc`) and those that clients use. When it changes, the nodes need no restart.
  secret: ""
  # Between nodes: `allow` or `require`. Empty: plain.
  nodes: ""
  # With clients: the same values.
  clients: ""

# The first node waits until you have restored a backup into its empty volume (docs/backup.md).
restore: false
# After the loss of the majority: the name of a pod that is left. Stops all nodes, and mounts this pod's volume for
# `message-hub cluster recover` (docs/kubernetes.md).
recover: ""

# Kubernetes accepts changes to these only in a new StatefulSet; docs/kubernetes.md shows how to enlarge the volumes.
persistence:
  # docs/disk.md says how much history fits.
  size: 10Gi
  # The cluster's default class, unless you set another one.
  storageClass: ""

service:
  type: ClusterIP
  port: 8200
  annotations: {}

# Listen on IPv6 as well as IPv4. Set it if the pods' first or only address is an IPv6 one.
ipv6: false
# Set no user and group ids, because OpenShift assigns them.
openshift: false

# Before an upgrade or a rollback, a Job refuses values that would harm the running nodes (docs/kubernetes.md).
upgradeCheck: true

# A stopping node keeps answering for this long, until Kubernetes sends it no more clients.
preStopSeconds: 5
# How long running deliveries may take after that.
drainSeconds: 30

# Only the chart's own pods reach the port for traffic between nodes.
networkPolicy:
  enabled: true
  # Who may call the REST interface, Prometheus included: a list of NetworkPolicyPeer. Empty: everybody.
  clients: []

# Both need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  prometheusRule: false
  interval: 15s
  # Labels by which your Prometheus selects monitors and rules.
  labels: {}

# More files for the nodes, such as a database's CA certificate: lists of Volume and VolumeMount.
extraVolumes: []
extraVolumeMounts: []
# More containers in the nodes' pods, such as a sign-in proxy: a list of Container.
extraContainers: []
# An existing ServiceAccount for the pods. Empty: the namespace's default one.
serviceAccountName: ""

resources:
  requests: { cpu: 250m, memory: 256Mi }
podAnnotations: {}
# For all pods, also those of the upgrade check and the test. They do not replace the chart's own labels.
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
nameOverride: ""
