image:
  # The name of the image in your registry.
  repository: bilrost
  # Empty: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# At least 3.  Lower it with `helm upgrade` only, which empties the last nodes first.
replicas: 3
# How long `helm upgrade` may take to empty them; its --timeout must be as long.
shrinkSeconds: 1800
# false: an upgrade restarts no pod, and so works while one is down.  A pod that you delete gets the new values.
restartPods: true

# Nodes refuse the volumes and the nodes of other clusters.  Empty: NAMESPACE.NAME.  It cannot change later.
clusterName: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

secrets:
  # A Secret with the files of bilrost-secrets.  Empty: the chart generates one, and keeps it at upgrades.
  existingSecret: ""
  # Further host names and addresses for the generated certificate.
  names: []

tls:
  # A Secret of the type kubernetes.io/tls for the MQTT listeners.  Empty: they use the certificate of `secrets`.
  existingSecret: ""

# Clients log in with these methods; see `auth` of listeners in docs/CONFIG.md.
auth: [password]
listeners:
  mqtts: {enabled: true, kind: tls, port: 8883}
  wss: {enabled: false, kind: wss, port: 8443}
  # Without encryption.
  mqtt: {enabled: false, kind: tcp, port: 1883}

# The lines of `bilrostctl import`; see docs/BACKUP.md.  Each install and upgrade imports them, and so undoes other changes to them.
definitions: []
# Secrets whose keys are the names in `passwordFile` of these users.
passwordSecrets: []
# As `import --prune`, which removes only the kinds that `definitions` still has.  Remove the last one of a kind with bilrostctl.
pruneDefinitions: false

connectors:
  # Runs bilrost-connect in each pod.  true, false, or auto: from the first connector in `definitions` on.
  enabled: auto
  # A Secret whose keys are the files that connectors name.
  existingSecret: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {cpu: "1", memory: 512Mi}

backup:
  # A PersistentVolumeClaim for timed backups.  Empty: none.
  existingClaim: ""
  schedule: "17 3 * * *"
  # The period of the schedule, for the alarm about a late backup.
  every: 1d
  keep: 7

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

service:
  type: ClusterIP
  annotations: {}
  # Local keeps the addresses of the clients, by which the broker throttles failed logins.
  externalTrafficPolicy: Local

persistence:
  size: 10Gi
  # Empty: the default class.
  storageClass: ""

# The broker derives `memory_max` and `workers` from the limits.  Without a limit for the processor, it uses all of the host.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {cpu: "2", memory: 1Gi}
# Of hooks and backups.
jobResources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {cpu: "1", memory: 512Mi}

# A pod that is deleted serves for `delaySeconds`, until the service sends it no new clients.  It stays for up to `quorumSeconds`
# while the quorum needs it.  Then it drains, as fast as the other pods take its clients, for at most `seconds`.
drain:
  quorumSeconds: 1800
  delaySeconds: 5
  seconds: 900

# DoNotSchedule or ScheduleAnyway.  By default each pod needs its own host; hosts: ScheduleAnyway allows a trial on a single one.
spread:
  hosts: DoNotSchedule
  zones: ScheduleAnyway

maxUnavailable: 1

# Text in the syntax of bilrostd.conf.
config: ""
# Further entries for the pod.
env: []
volumes: []
volumeMounts: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

# true: OpenShift assigns runAsUser, runAsGroup and fsGroup.
openShift: false
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10883
  runAsGroup: 10883
  fsGroup: 10883
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
