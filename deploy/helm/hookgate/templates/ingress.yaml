{{- if .Values.ingress.enabled }}
{{- $ingress := .Values.ingress }}
{{- $host := required "`ingress.host` is not set: name the host to which providers post" $ingress.host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "hookgate.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "hookgate.labels" (dict "root" . "component" (include "hookgate.receiver" .)) | nindent 4 }}
  # Both NGINX controllers reject bodies above 1 MB by default:
  # https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/#custom-max-body-size
  # https://docs.nginx.com/nginx-ingress-controller/configuration/ingress-resources/advanced-configuration-with-annotations/
  {{- $maxBody := (include "hookgate.settings" . | fromJson).maxBody }}
  {{- $bodyLimits := dict "nginx.ingress.kubernetes.io/proxy-body-size" $maxBody "nginx.org/client-max-body-size" $maxBody }}
  annotations:
    {{- mergeOverwrite $bodyLimits ($ingress.annotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecretName }}
  tls:
    - hosts: [{{ quote $host }}]
      secretName: {{ quote . }}
  {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: /in
            pathType: Prefix
            backend:
              service:
                name: {{ include "hookgate.name" . }}
                port:
                  name: public
{{- end }}
