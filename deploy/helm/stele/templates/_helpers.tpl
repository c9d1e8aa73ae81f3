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
{{- range $name := list "imagePullSecrets" "tolerations" "serviceAccountName" }}
{{- with get $.Values $name }}
{{ $name }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}
