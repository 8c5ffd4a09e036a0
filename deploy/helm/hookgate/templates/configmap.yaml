{{- $files := dict (include "hookgate.configMap" .) .Values.config }}
{{- /*
Helm deletes what a release no longer lists. So the files of existing pods stay listed: while a rollout is stuck, such a
pod may have to start again. `lookup` finds nothing in `helm template`.
*/}}
{{- $earlier := printf "^%s(-config-[0-9a-f]{10})?$" (include "hookgate.name" .) }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if eq (dig "labels" "app.kubernetes.io/instance" "" .metadata) $.Release.Name }}
{{- range .spec.volumes }}
{{- $name := dig "configMap" "name" "" . }}
{{- if and (regexMatch $earlier $name) (not (hasKey $files $name)) }}
{{- with (lookup "v1" "ConfigMap" $.Release.Namespace $name).data }}
{{- $_ := set $files $name (get . "hookgate.toml") }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- range $name, $file := $files }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "hookgate.labels" (dict "root" $ "component" "config") | nindent 4 }}
data:
  hookgate.toml: {{ quote $file }}
{{- end }}
