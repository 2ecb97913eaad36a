{{- define "labels" -}}
app.kubernetes.io/name: idlemesh
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "metadata" -}}
labels: {{- include "labels" . | nindent 2 }}
annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9117"}
{{- end }}

{{- /* The pod runs as root without capabilities, because only root can read the kubelet's socket and the mounted key. */}}
{{- define "container" -}}
name: node
image: {{ required "set image to the Idlemesh image in your registry" .Values.image | quote }}
securityContext:
  runAsUser: 0
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
ports: [{name: http, containerPort: 9117}]
readinessProbe: {httpGet: {path: /readyz, port: http}}
{{- end }}
