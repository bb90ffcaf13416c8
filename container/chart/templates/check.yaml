# The new image reads the new configuration before any node gets it.
{{- $hasSecret := or .Values.secrets.existingSecret (lookup "v1" "Secret" .Release.Namespace (include "bilrost.name" .)) }}
{{ include "bilrost.hook" (list . "check" "pre-install,pre-upgrade,pre-rollback") }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "bilrost.labels" . | nindent 8 }}
      annotations: {{- include "bilrost.config" . | nindent 8 }}
    spec:
      {{- include "bilrost.pod" . | nindent 6 }}
      restartPolicy: Never
      {{- if not $hasSecret }}
      # Helm creates the real secrets after this job.
      initContainers:
        - name: secrets
          {{- include "bilrost.container" . | nindent 10 }}
          command: [bilrost-secrets, /etc/bilrost/secrets, localhost]
          resources: {{ toJson .Values.jobResources }}
          volumeMounts: [{name: secrets, mountPath: /etc/bilrost/secrets}]
      {{- end }}
      containers:
        - name: check
          {{- include "bilrost.container" . | nindent 10 }}
          args: [--config, /etc/bilrost/cluster.conf, --test-config]
          {{- include "bilrost.nodeInput" . | nindent 10 }}
          # The limits of a node give the defaults of some keys.
          resources: {{ dict "requests" .Values.jobResources.requests "limits" ((.Values.resources).limits | default dict) | toJson }}
      volumes:
        {{- include "bilrost.nodeVolumes" . | nindent 8 }}
        - {name: data, emptyDir: {}}
        {{- if $hasSecret }}
        - {name: secrets, secret: {secretName: {{ include "bilrost.secret" . }}, defaultMode: 288}}
        {{- else }}
        - {name: secrets, emptyDir: {medium: Memory}}
        {{- end }}
