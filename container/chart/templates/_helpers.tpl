{{/* Kubernetes appends up to 11 characters to the name of a StatefulSet. */}}
{{- define "bilrost.name" -}}
{{- ternary .Release.Name (printf "%s-bilrost" .Release.Name) (contains "bilrost" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "bilrost.clusterName" -}}
{{ .Values.clusterName | default (printf "%s.%s" .Release.Namespace (include "bilrost.name" .) | trunc 63) }}
{{- end -}}

{{- define "bilrost.domain" -}}
{{ include "bilrost.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "bilrost.secret" -}}
{{ .Values.secrets.existingSecret | default (include "bilrost.name" .) }}
{{- end -}}

{{- define "bilrost.selector" -}}
app.kubernetes.io/name: bilrost
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "bilrost.labels" -}}
app.kubernetes.io/name: bilrost
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* What the pods of the nodes and of the jobs share. */}}
{{- define "bilrost.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ .Values.openShift | ternary (omit .Values.podSecurityContext "runAsUser" "runAsGroup" "fsGroup") .Values.podSecurityContext | toJson }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end -}}

{{- define "bilrost.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toString) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
{{- end -}}

{{- define "bilrost.listeners" -}}
{{- $files := ternary "/etc/bilrost/secrets" "/etc/bilrost/tls" (empty .Values.tls.existingSecret) -}}
{{- $all := list -}}
{{- range $name, $l := .Values.listeners -}}
{{- $tls := ternary (printf " certFile = \"%s/tls.crt\"; keyFile = \"%s/tls.key\";" $files $files) "" (has $l.kind (list "tls" "wss")) -}}
{{- $all = append $all (printf "  { name = %q; enable = %t; kind = %q; address = \"*:%d\"; auth = %s;%s }"
      $name $l.enabled $l.kind (int $l.port) (toJson $.Values.auth) $tls) -}}
{{- end -}}
listeners = (
{{ join ",\n" $all }}
);
{{- end -}}

{{/* A spread constraint does not count a drained host, so its pod would join another one for good. */}}
{{- define "bilrost.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- if eq .Values.spread.hosts "DoNotSchedule" -}}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "bilrost.selector" . | fromYaml)) -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $key (append (get $anti $key | default list) $term)) -}}
{{- end -}}
{{- toJson $affinity -}}
{{- end -}}
