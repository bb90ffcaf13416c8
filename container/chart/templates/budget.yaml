apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "bilrost.name" . }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.maxUnavailable }}
  selector:
    matchLabels: {{- include "bilrost.selector" . | nindent 6 }}
