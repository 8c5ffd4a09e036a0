{{- $settings := include "hookgate.settings" . | fromJson }}
{{- range $component, $roles := include "hookgate.components" . | fromJson }}
{{- $of := dict "root" $ "component" $component }}
{{- $own := get $.Values $component }}
{{- $hasFolder := and (has "ingest" $roles) (has $settings.intakeLog (list "auto" "local")) }}
{{- $isPersistent := and $hasFolder (eq $settings.intakeLog "local") }}
---
apiVersion: apps/v1
kind: {{ $isPersistent | ternary "StatefulSet" "Deployment" }}
metadata:
  name: {{ include "hookgate.name" $ }}-{{ $component }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "hookgate.labels" $of | nindent 4 }}
spec:
  {{- if hasKey $own "replicas" }}
  replicas: {{ int $own.replicas }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "hookgate.selector" $of | nindent 6 }}
  {{- if $isPersistent }}
  serviceName: {{ include "hookgate.name" $ }}
  # Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # A volume may hold acknowledged events that the database does not have yet.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: intake
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.intakeVolume.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.intakeVolume.size }}
  {{- else }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  {{- end }}
  template:
    metadata:
      labels:
        {{- merge (include "hookgate.labels" $of | fromYaml) $.Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "checksum/config" (sha256sum $.Values.config)) $.Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      # A gateway waits `shutdown_grace` for requests and again for handlers, and then signs off.
      terminationGracePeriodSeconds: {{ add $.Values.drainSeconds (mul 2 $settings.graceSeconds) 15 }}
      topologySpreadConstraints:
        {{- with $.Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "hookgate.selector" $of | nindent 14 }}
        {{- end }}
      {{- include "hookgate.pod" (dict "root" $ "configMap" (include "hookgate.configMap" $)) | nindent 6 }}
        {{- if and $hasFolder (not $isPersistent) }}
        # This needs no storage class. It has no `sizeLimit`, because exceeding one would evict the pod with its webhooks.
        - name: intake
          emptyDir: {}
        {{- end }}
      containers:
        - name: hookgate
          args: [serve, --roles, {{ join "," $roles | quote }}]
          ports:
            - name: health
              containerPort: 8082
            {{- if has "ingest" $roles }}
            - name: public
              containerPort: 8080
            {{- end }}
            {{- if $.Values.operatorService.enabled }}
            - name: operator
              containerPort: 8081
            {{- end }}
          # /healthz does not ask the database, so an outage restarts no pod.
          startupProbe:
            httpGet: { path: /healthz, port: health }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /healthz, port: health }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # /readyz stays 200 during an outage for as long as the intake log has room.
          readinessProbe:
            httpGet: { path: /readyz, port: health }
            periodSeconds: 5
            timeoutSeconds: 4
            failureThreshold: 3
          {{- if and (has "ingest" $roles) $.Values.drainSeconds }}
          lifecycle:
            preStop:
              sleep:
                seconds: {{ int $.Values.drainSeconds }}
          {{- end }}
          {{- include "hookgate.container" (dict "root" $ "database" $.Values.database "resources" $own.resources "intake" $hasFolder) | nindent 10 }}
{{- end }}
