{{- $name := include "bilrost.name" . }}
{{- $old := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $hasConnectors := false }}
{{- range .Values.definitions }}{{ $hasConnectors = or $hasConnectors (eq .kind "connector") }}{{ end }}
{{- range dig "spec" "template" "spec" "containers" list $old }}
  {{- /* A connector that has left the definitions may still exist, and would collect messages until publishers are refused. */}}
  {{- $hasConnectors = or $hasConnectors (eq .name "connect") }}
  {{- with first (.env | default list) }}
  {{- if and (eq .name "clusterConfig_env") (ne .value (include "bilrost.clusterName" $)) }}
  {{- fail (printf "clusterName cannot change: the volumes belong to %q" .value) }}
  {{- end }}
  {{- end }}
{{- end }}
{{- if kindIs "bool" .Values.connectors.enabled }}{{ $hasConnectors = .Values.connectors.enabled }}{{ end }}
{{- range dig "spec" "volumeClaimTemplates" list $old }}
  {{- if ne (.spec.storageClassName | default "") ($.Values.persistence.storageClass | default "") }}
  {{- fail "Kubernetes cannot change persistence.storageClass of a StatefulSet" }}
  {{- end }}
{{- end }}
{{- $size := toString .Values.persistence.size }}
{{- if ne $size (dig "metadata" "annotations" "bilrost/size" $size $old) }}
{{- fail "Kubernetes cannot change persistence.size of a StatefulSet: see \"Larger volumes\" in docs/CONTAINERS.md" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
  annotations: {bilrost/size: {{ quote $size }}}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No node is ready without a quorum, so pods must not wait for each other.
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ ternary "RollingUpdate" "OnDelete" .Values.restartPods }}}
  # Clients and leaderships settle before the next pod stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "bilrost.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "bilrost.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        kubectl.kubernetes.io/default-container: bilrost
        {{- include "bilrost.config" . | nindent 8 }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "bilrost.pod" . | nindent 6 }}
      affinity: {{ include "bilrost.affinity" . }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      terminationGracePeriodSeconds: {{ add .Values.drain.quorumSeconds .Values.drain.delaySeconds .Values.drain.seconds 10 }}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "kubernetes.io/hostname" .Values.spread.hosts "topology.kubernetes.io/zone" .Values.spread.zones }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "bilrost.selector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: bilrost
          {{- include "bilrost.container" . | nindent 10 }}
          args: [--config, /etc/bilrost/cluster.conf]
          {{- include "bilrost.nodeInput" . | nindent 10 }}
          ports:
            {{- range $listener, $l := .Values.listeners }}
            {{- if $l.enabled }}
            - {name: {{ $listener }}, containerPort: {{ int $l.port }}}
            {{- end }}
            {{- end }}
            - {name: api, containerPort: 8091}
            - {name: links, containerPort: 8898}
            - {name: gossip, containerPort: 8899}
            - {name: gossip-udp, containerPort: 8899, protocol: UDP}
          # The API opens after the node has read its data.
          startupProbe:
            httpGet: {scheme: HTTPS, port: api, path: /healthz}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {scheme: HTTPS, port: api, path: /healthz}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: api, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command:
                  - bilrost-prestop
                  - {{ include "bilrost.domain" . }}
                  - {{ int .Values.drain.quorumSeconds | quote }}
                  - {{ int .Values.drain.delaySeconds | quote }}
                  - {{ int .Values.drain.seconds | quote }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.resources }}
        {{- if $hasConnectors }}
        - name: connect
          {{- include "bilrost.container" . | nindent 10 }}
          command: [bilrost-connect, --broker, "unix:/run/bilrost/connect.sock"]
          resources: {{ toJson .Values.connectors.resources }}
          volumeMounts:
            - {name: run, mountPath: /run/bilrost}
            {{- if .Values.connectors.existingSecret }}
            - {name: connector-files, mountPath: /etc/bilrost-connect, readOnly: true}
            {{- end }}
        {{- end }}
      volumes:
        {{- include "bilrost.nodeVolumes" . | nindent 8 }}
        - {name: secrets, secret: {secretName: {{ include "bilrost.secret" . }}, defaultMode: 288}} # 0440
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
