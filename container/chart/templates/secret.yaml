{{- if not .Values.secrets.existingSecret }}
{{- $name := include "bilrost.name" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
  annotations:
    # The volumes also outlast the release.
    helm.sh/resource-policy: keep
type: Opaque
data:
{{- with lookup "v1" "Secret" .Release.Namespace $name }}
  {{- toYaml .data | nindent 2 }}
{{- else }}
  {{- $service := printf "%s.%s" $name .Release.Namespace }}
  {{- $names := list "localhost" $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) }}
  {{- $domain := include "bilrost.domain" . }}
  {{- $ca := genCA "Bilrost cluster CA" 3650 }}
  {{- $tls := genSignedCert "Bilrost" (list "127.0.0.1") (concat $names (list $domain (printf "*.%s" $domain)) .Values.secrets.names) 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  ca.key: {{ b64enc $ca.Key }}
  tls.crt: {{ b64enc $tls.Cert }}
  tls.key: {{ b64enc $tls.Key }}
  gossip.keys: {{ printf "%s\n" (randBytes 32 | sha256sum) | b64enc }}
  api-tokens: {{ printf "admin %s\nread %s\nmetrics %s\n" (randAlphaNum 40) (randAlphaNum 40) (randAlphaNum 40) | b64enc }}
{{- end }}
{{- end }}
