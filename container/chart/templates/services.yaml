apiVersion: v1
kind: Service
metadata:
  name: {{ include "bilrost.name" . }}-nodes
  labels: {{- include "bilrost.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  # A node is ready only after it has found the others.
  publishNotReadyAddresses: true
  selector: {{- include "bilrost.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 8091, targetPort: api}
    - {name: links, port: 8898, targetPort: links}
    - {name: gossip, port: 8899, targetPort: gossip}
    - {name: gossip-udp, port: 8899, targetPort: gossip-udp, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "bilrost.name" . }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "bilrost.selector" . | nindent 4 }}
  ports:
    {{- range $name, $l := .Values.listeners }}
    {{- if $l.enabled }}
    - {name: {{ $name }}, port: {{ int $l.port }}, targetPort: {{ $name }}}
    {{- end }}
    {{- end }}
