{{- if .Values.definitions }}
{{- $name := printf "%s-define" (include "bilrost.name" .) }}
{{- $lines := list }}
{{- range .Values.definitions }}{{ $lines = append $lines (toJson .) }}{{ end }}
# Definitions may have password hashes and URLs.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
data:
  definitions.jsonl: {{ join "\n" $lines | b64enc }}
---
{{ include "bilrost.hook" (list . "define" "post-install,post-upgrade,post-rollback") }}
spec:
  backoffLimit: 0
  {{- $command := list "bilrost-define" (include "bilrost.domain" .) (ternary "--prune" "" .Values.pruneDefinitions) "/files/definitions.jsonl" }}
  {{- $sources := list }}
  {{- range prepend .Values.passwordSecrets $name }}{{ $sources = append $sources (dict "secret" (dict "name" .)) }}{{ end }}
  {{- $volume := dict "projected" (dict "sources" $sources "defaultMode" 288) }}
  template: {{- include "bilrost.adminPod" (dict "root" . "command" (compact $command) "volume" $volume) | nindent 4 }}
{{- end }}
