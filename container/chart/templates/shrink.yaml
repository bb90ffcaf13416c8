{{- /* After a failed install, the next attempt is an upgrade that has no nodes and no secrets yet.  Without a server, lookup finds nothing. */}}
{{- $isRetry := and .Release.IsUpgrade (lookup "v1" "Secret" .Release.Namespace "") (not (lookup "v1" "Secret" .Release.Namespace (include "bilrost.secret" .))) }}
{{- $command := list "bilrost-shrink" (include "bilrost.name" .) (int .Values.replicas | toString) (include "bilrost.domain" .) }}
{{- range $job, $event := dict "rollback" "pre-rollback" "shrink" (ternary "pre-upgrade" "" (not $isRetry)) }}
{{- if $event }}
---
# Kubernetes deletes all surplus pods at once, and restarts a pod while another one is down.  A rollback is the way to repair that
# pod, and one that is refused blocks the release.
{{ include "bilrost.hook" (list $ $job $event) }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ int $.Values.shrinkSeconds }}
  {{- $env := list (dict "name" "BILROST_RESTARTS" "value" (and (eq $job "shrink") $.Values.restartPods | toString)) }}
  template: {{- include "bilrost.adminPod" (dict "root" $ "command" $command "env" $env) | nindent 4 }}
{{- end }}
{{- end }}
