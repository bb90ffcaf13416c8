{{/* What the nodes share with the job that checks their configuration. */}}

{{/* Each pod carries its configuration.  With a shared ConfigMap, a pod that restarts would take a new one before its turn. */}}
{{- define "bilrost.config" -}}
bilrost/chart.conf: |
  {{- /* With its own default, the broker stops sooner when no other pod is left. */}}
  {{- if ne (int .Values.drain.seconds) 900 }}
  drain_seconds = {{ int .Values.drain.seconds }};
  {{- end }}
  {{- include "bilrost.listeners" . | nindent 2 }}
bilrost/values.conf: {{ .Values.config | default "" | quote }}
{{- end -}}

{{- define "bilrost.nodeInput" -}}
{{- $name := include "bilrost.name" . -}}
env:
  - name: clusterConfig_env
    value: {{ include "bilrost.clusterName" . | quote }}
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
  {{- with .Values.env }}{{ toYaml . | nindent 2 }}{{ end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/bilrost}
  - {name: run, mountPath: /run/bilrost}
  - {name: config, mountPath: /etc/bilrost/conf.d, readOnly: true}
  - {name: secrets, mountPath: /etc/bilrost/secrets, readOnly: true}
  {{- if .Values.tls.existingSecret }}
  - {name: tls, mountPath: /etc/bilrost/tls, readOnly: true}
  {{- end }}
  {{- with .Values.volumeMounts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end -}}

{{- define "bilrost.nodeVolumes" -}}
- {name: run, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
- name: config
  downwardAPI:
    items:
      - {path: 10-chart.conf, fieldRef: {fieldPath: "metadata.annotations['bilrost/chart.conf']"}}
      - {path: 20-values.conf, fieldRef: {fieldPath: "metadata.annotations['bilrost/values.conf']"}}
{{- with .Values.tls.existingSecret }}
- {name: tls, secret: {secretName: {{ . }}, defaultMode: 288}}
{{- end }}
{{- with .Values.connectors.existingSecret }}
# Optional: a missing file pauses its connector, and must not keep the broker from starting.
- {name: connector-files, secret: {secretName: {{ . }}, defaultMode: 288, optional: true}}
{{- end }}
{{- with .Values.volumes }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end -}}
