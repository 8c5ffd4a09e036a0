{{/* What the pods' shape depends on, read from the configuration, as JSON. Refuses values that can't work. */}}
{{- define "hookgate.settings" -}}
{{- $file := fromToml .Values.config -}}
{{- with $file.Error -}}
{{- fail (printf "`config` is not TOML (%s): pass the file with --set-file config=hookgate.toml" .) -}}
{{- end -}}
{{- range $section := list "database" "intake" "operator" "server" -}}
{{- if and (hasKey $file $section) (not (kindIs "map" (get $file $section))) -}}
{{- fail (printf "`%s` in `config` must be a table: write [%s]" $section $section) -}}
{{- end -}}
{{- end -}}
{{- if not .Values.database.secretName -}}
{{- fail "`database.secretName` is not set: put the URL of your Postgres into a Secret, under the key DATABASE_URL, and name that Secret" -}}
{{- end -}}
{{- if kindIs "string" (dig "database" "url" dict $file) -}}
{{- fail "`config` has a `database.url`, which would be readable in a ConfigMap: remove it, since the URL comes from `database.secretName`" -}}
{{- end -}}
{{- if and .Values.operatorService.enabled (not (or (dig "operator" "token" list $file) (dig "operator" "oidc" dict $file) (dig "operator" "proxy" dict $file))) -}}
{{- fail "`operatorService.enabled` would make everyone in the cluster admin: add an [[operator.token]] or a sign-in to `config`" -}}
{{- end -}}
{{- range .Values.env -}}
{{- if regexMatch "^HOOKGATE_(CONFIG|TOML|PLATFORM|_SERVER__(INGEST|OPERATOR|HEALTH|ROLES|SHUTDOWN_GRACE)|_DATABASE__URL|_INTAKE__(LOG|FOLDER))$" (upper .name) -}}
{{- fail (printf "`env` has %s, but the chart builds the pods from that setting: remove it, and use `config` or the chart's values" .name) -}}
{{- end -}}
{{- end -}}

{{- $grace := dig "server" "shutdown_grace" "30s" $file | toString -}}
{{- if not (regexMatch "^[0-9]+ *(ms|s|m|h|d)$" $grace) -}}
{{- fail (printf "`server.shutdown_grace` in `config` is %q: write a whole number and a unit, as in \"30s\"" $grace) -}}
{{- end -}}
{{- $unit := get (dict "ms" 1 "s" 1000 "m" 60000 "h" 3600000 "d" 86400000) (regexFind "[a-z]+" $grace) -}}
{{- $seconds := div (add 999 (mul $unit (regexFind "[0-9]+" $grace | atoi))) 1000 -}}

{{- $maxBody := include "hookgate.bytes" (dig "server" "max_body" "25MB" $file) | atoi -}}
{{- range $source := $file.source -}}
{{- if and (kindIs "map" $source) (hasKey $source "max_body") -}}
{{- $maxBody = max $maxBody (include "hookgate.bytes" $source.max_body | atoi) -}}
{{- end -}}
{{- end -}}

{{- dict "maxBody" (toString $maxBody) "grace" $grace "graceSeconds" $seconds "intakeLog" (dig "intake" "log" "auto" $file) "tls" (hasKey ($file.server | default dict) "tls") | toJson -}}
{{- end }}

{{/* The number of bytes in a size such as "25MB". */}}
{{- define "hookgate.bytes" -}}
{{- $size := toString . | lower -}}
{{- if not (regexMatch "^[0-9]+ *[kmg]?b$" $size) -}}
{{- fail (printf "a `max_body` in `config` is %q: write a whole number and a unit, as in \"25MB\"" (toString .)) -}}
{{- end -}}
{{- $unit := get (dict "b" 1 "kb" 1024 "mb" 1048576 "gb" 1073741824) (regexFind "[a-z]+" $size) -}}
{{- mul $unit (regexFind "[0-9]+" $size | atoi) -}}
{{- end }}
