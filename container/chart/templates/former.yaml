{{- /* The pods of the first chart mount this.  Without it, one whose host restarts before its upgrade would stay down. */}}
{{- $name := include "bilrost.name" . }}
{{- $old := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- if dig "data" "10-chart.conf" "" $old }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "bilrost.labels" . | nindent 4 }}
data: {{ toJson $old.data }}
{{- end }}
