{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "bilrost.name" . }}
  labels:
    {{- include "bilrost.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # The example alerts and the dashboard expect job="bilrost".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "bilrost.selector" . | nindent 6 }}
  endpoints:
    - port: api
      scheme: https
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials: {name: {{ include "bilrost.secret" . }}, key: metrics-token}
      tlsConfig:
        serverName: {{ include "bilrost.domain" . }}
        ca:
          secret: {name: {{ include "bilrost.secret" . }}, key: ca.crt}
{{- end }}
