{{- $name := include "bilrost.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No node is ready without a quorum, so pods must not wait for each other.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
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
        checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "bilrost.pod" . | nindent 6 }}
      affinity: {{ toJson .Values.affinity }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      terminationGracePeriodSeconds: {{ add .Values.drain.delaySeconds .Values.drain.seconds 10 }}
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
          env:
            - name: clusterConfig_env
              value: {{ .Values.clusterName | default (printf "%s.%s" .Release.Namespace $name | trunc 63) | quote }}
            - name: clusterConfig_clusterDomainName
              value: {{ include "bilrost.domain" . }}
            # Independent of the replicas, so that scaling restarts no pod.
            - name: clusterConfig_founders
              value: {{ $name }}-0,{{ $name }}-1,{{ $name }}-2
            - name: clusterConfig_host
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Empty where Kubernetes does not copy this label from the host to the pod.
            - name: clusterConfig_zone
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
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
              exec: {command: [sleep, {{ int .Values.drain.delaySeconds | quote }}]}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/bilrost}
            - {name: run, mountPath: /run/bilrost}
            - {name: config, mountPath: /etc/bilrost/conf.d, readOnly: true}
            - {name: secrets, mountPath: /etc/bilrost/secrets, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/bilrost/tls, readOnly: true}
            {{- end }}
            {{- with .Values.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: run, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: secrets, secret: {secretName: {{ include "bilrost.secret" . }}, defaultMode: 288}} # 0440
        {{- with .Values.tls.existingSecret }}
        - {name: tls, secret: {secretName: {{ . }}, defaultMode: 288}}
        {{- end }}
        {{- with .Values.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
