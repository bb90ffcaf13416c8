{{/* The head of a job that Helm runs.  Takes (list ROOT NAME EVENTS); jobs of one event run in the order of their names. */}}
{{- define "bilrost.hook" -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "bilrost.name" (first .) }}-{{ index . 1 }}
  labels: {{- include "bilrost.labels" (first .) | nindent 4 }}
  annotations:
    helm.sh/hook: {{ index . 2 }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
{{- end -}}

{{/* A pod with the admin token.  Takes a dict of root, command, and optionally env and a volume for /files. */}}
{{- define "bilrost.adminPod" -}}
metadata:
  labels: {{- include "bilrost.labels" .root | nindent 4 }}
spec:
  {{- include "bilrost.pod" .root | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: admin
      {{- include "bilrost.container" .root | nindent 6 }}
      command: {{ toJson .command }}
      env: {{ .env | default list | toJson }}
      resources: {{ toJson .root.Values.jobResources }}
      volumeMounts:
        - {name: secrets, mountPath: /etc/bilrost/secrets, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- if .volume }}
        - {name: files, mountPath: /files}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    - name: secrets
      secret:
        secretName: {{ include "bilrost.secret" .root }}
        defaultMode: 288 # 0440
        items: [{key: ca.crt, path: ca.crt}, {key: api-tokens, path: api-tokens}]
    {{- with .volume }}
    - {{ set . "name" "files" | toJson }}
    {{- end }}
{{- end -}}
