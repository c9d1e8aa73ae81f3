{{- define "stele.labels" -}}
app.kubernetes.io/name: stele
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "stele.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "stele.security" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "stele.pod" -}}
automountServiceAccountToken: false
{{- range $name := list "imagePullSecrets" "tolerations" }}
{{- with get $.Values $name }}
{{ $name }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- /* `own` has the values of a job. */}}
{{- with (.own).serviceAccountName | default .Values.serviceAccountName }}
serviceAccountName: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* The environment that reaches the nodes, with the volume `files`. */}}
{{- define "stele.cluster" -}}
- name: STELE_ENDPOINTS
  value: {{ range $index, $node := .Values.nodes }}{{ if $index }},{{ end }}https://{{ $.Release.Name }}-{{ $node.name }}.{{ $.Release.Namespace }}.svc:7400{{ end }}
- {name: STELE_CA_FILE, value: /etc/stele/ca.pem}
{{- end }}

{{- /* The environment of a client, which mounts the volumes `files` and `token`. */}}
{{- define "stele.client" -}}
{{ include "stele.cluster" . }}
- {name: STELE_TOKEN_FILE, value: /run/token/token}
{{- end }}

{{- define "stele.authority" -}}
secretName: {{ .Release.Name }}-{{ (first .Values.nodes).name }}
defaultMode: 0440
items: [{key: ca.pem, path: ca.pem}]
{{- end }}

{{- /* Not those of nodes, whose disruption budget and anti-affinity must not count sinks, sources and gateways. */}}
{{- define "stele.runnerLabels" -}}
app.kubernetes.io/name: stele-{{ .kind }}
app.kubernetes.io/instance: {{ .release }}-{{ .kind }}s
{{- end }}
