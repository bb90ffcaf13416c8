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

# Nodes refuse the volumes and the nodes of other clusters.  Empty: NAMESPACE.NAME.  It cannot change later.
clusterName: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

secrets:
  # A Secret with the files of bilrost-secrets.  Empty: the chart generates one, and keeps it at upgrades.
  existingSecret: ""
  # Further host names for the generated certificate.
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

# A pod that is deleted serves for `delaySeconds`, until the service sends it no new clients.  Then it drains.
drain:
  delaySeconds: 5
  seconds: 20

# DoNotSchedule or ScheduleAnyway.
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
