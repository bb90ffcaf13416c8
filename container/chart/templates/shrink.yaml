# Kubernetes deletes all surplus pods at once, and they may have a majority of the voters of a range.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "bilrost.name" . }}-shrink
  labels: {{- include "bilrost.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  activeDeadlineSeconds: {{ int .Values.shrinkSeconds }}
  template:
    metadata:
      labels: {{- include "bilrost.labels" . | nindent 8 }}
    spec:
      {{- include "bilrost.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: shrink
          {{- include "bilrost.container" . | nindent 10 }}
          command: [bilrost-shrink, {{ include "bilrost.name" . }}, {{ int .Values.replicas | quote }}, {{ include "bilrost.domain" . }}]
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: 500m, memory: 64Mi}}
          volumeMounts:
            - {name: secrets, mountPath: /etc/bilrost/secrets, readOnly: true}
      volumes:
        - name: secrets
          secret:
            secretName: {{ include "bilrost.secret" . }}
            defaultMode: 288 # 0440
            items: [{key: ca.crt, path: ca.crt}, {key: api-tokens, path: api-tokens}]
