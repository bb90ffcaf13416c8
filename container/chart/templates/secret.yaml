{{- if not .Values.secrets.existingSecret }}
{{- $name := include "bilrost.name" . }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := $old.data }}
{{- if not $data }}
  {{- if lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- fail (printf "the Secret %s is missing, and new keys would lock out nodes and clients: see \"Secrets\" in docs/CONTAINERS.md" $name) }}
  {{- end }}
  {{- $ca := genCA "Bilrost cluster CA" 3650 }}
  {{- $keys := printf "%s\n" (randBytes 32 | sha256sum) }}
  {{- $tokens := printf "admin %s\nread %s\nmetrics %s\n" (randAlphaNum 40) (randAlphaNum 40) (randAlphaNum 40) }}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) "gossip.keys" (b64enc $keys) "api-tokens" (b64enc $tokens) }}
{{- end }}
{{- $further := join " " .Values.secrets.names }}
{{- if or (not $old) (ne $further (dig "metadata" "annotations" "bilrost/names" "" $old)) }}
  {{- $service := printf "%s.%s" $name .Release.Namespace }}
  {{- $domain := include "bilrost.domain" . }}
  {{- $names := list "localhost" $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) }}
  {{- $names = concat $names (list $domain (printf "*.%s" $domain)) }}
  {{- $addresses := list "127.0.0.1" }}
  {{- range .Values.secrets.names }}
    {{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
  {{- end }}
  {{- $tls := genSignedCert "Bilrost" $addresses $names 3650 (buildCustomCert (get $data "ca.crt") (get $data "ca.key")) }}
  {{- $data = merge (dict "tls.crt" (b64enc $tls.Cert) "tls.key" (b64enc $tls.Key)) $data }}
{{- end }}
{{- $token := get $data "api-tokens" | b64dec | regexFind "(?m)^metrics(:\\S+)?[ \t]+\\S+" | regexFind "\\S+$" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
  annotations:
    # The volumes also outlast the release.
    helm.sh/resource-policy: keep
    bilrost/names: {{ quote $further }}
type: Opaque
data: {{- set $data "metrics-token" (b64enc $token) | toYaml | nindent 2 }}
{{- end }}
