apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "bilrost.name" . }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
data:
  10-chart.conf: |
    drain_seconds = {{ int .Values.drain.seconds }};
    {{- include "bilrost.listeners" . | nindent 4 }}
  20-values.conf: {{ .Values.config | quote }}
