{{/* Leaves room for the longest suffix. A name that had to be cut gets a hash, so that it stays unique. */}}
{{- define "hookgate.name" -}}
{{- $name := contains "hookgate" .Release.Name | ternary .Release.Name (printf "%s-hookgate" .Release.Name) -}}
{{- if gt (len $name) 40 -}}
{{- $name = printf "%s-%s" (trunc 33 $name) (sha256sum $name | trunc 6) -}}
{{- end -}}
{{- $name | replace "." "-" -}}
{{- end }}

{{/* Takes `root` and `component`. */}}
{{- define "hookgate.selector" -}}
app.kubernetes.io/name: hookgate
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{/* Takes `root` and `component`. */}}
{{- define "hookgate.labels" -}}
{{ include "hookgate.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
{{- end }}

{{/* Each configuration has a ConfigMap of its own, so that a pod always reads the file that it was made for. */}}
{{- define "hookgate.configMap" -}}
{{ include "hookgate.name" . }}-config-{{ sha256sum .Values.config | trunc 10 }}
{{- end }}

{{/* The component that receives webhooks. */}}
{{- define "hookgate.receiver" -}}
{{ .Values.splitRoles | ternary "ingest" "gateway" }}
{{- end }}

{{/* The roles of each component, as JSON. All have the operator role, for their own metrics. */}}
{{- define "hookgate.components" -}}
{{- if .Values.splitRoles -}}
{"ingest": ["ingest", "operator"], "worker": ["worker", "operator"]}
{{- else -}}
{"gateway": ["ingest", "worker", "operator"]}
{{- end -}}
{{- end }}
