{{- with .Values.backup }}
{{- if .existingClaim }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "bilrost.name" $ | trunc 45 }}-backup
  labels: {{- include "bilrost.labels" $ | nindent 4 }}
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      {{- $command := list "bilrost-admin" (include "bilrost.domain" $) "--every" (toString .every) "backup" "/files" (int .keep | toString) }}
      {{- $volume := dict "persistentVolumeClaim" (dict "claimName" .existingClaim) }}
      template: {{- include "bilrost.adminPod" (dict "root" $ "command" $command "volume" $volume) | nindent 8 }}
{{- end }}
{{- end }}
