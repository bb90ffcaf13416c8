{{- /* After a failed install, the next attempt is an upgrade that has no nodes and no secrets yet.  Without a server, lookup finds nothing. */}}
{{- $isRetry := and .Release.IsUpgrade (lookup "v1" "Secret" .Release.Namespace "") (not (lookup "v1" "Secret" .Release.Namespace (include "bilrost.secret" .))) }}
# Kubernetes deletes all surplus pods at once, and restarts a pod while another one is down.
{{ include "bilrost.hook" (list . "shrink" (ternary "pre-upgrade,pre-rollback" "pre-rollback" (not $isRetry))) }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ int .Values.shrinkSeconds }}
  {{- $command := list "bilrost-shrink" (include "bilrost.name" .) (int .Values.replicas | toString) (include "bilrost.domain" .) }}
  {{- $env := list (dict "name" "BILROST_RESTARTS" "value" (toString .Values.restartPods)) }}
  template: {{- include "bilrost.adminPod" (dict "root" . "command" $command "env" $env) | nindent 4 }}
