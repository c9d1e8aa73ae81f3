{{- /* The pod of the nightly job, and of the archiver. */}}
{{- define "stele.backupPod" }}
{{- $command := .command }}
{{- $resources := .resources }}
{{- with .root }}
{{- $recipients := .Values.backup.recipients | default list }}
{{- if not (kindIs "slice" $recipients) }}
{{- fail "backup.recipients must be a list of public keys" }}
{{- end }}
{{- if regexMatch "(?i)AGE-SECRET-KEY-|PRIVATE KEY" (toString $recipients) }}
{{- fail "backup.recipients has a secret key: give its public key, which age-keygen -y prints" }}
{{- end }}
{{- include "stele.pod" (dict "Values" .Values "own" .Values.backup) }}
securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
containers:
  - name: backup
    image: {{ include "stele.image" . }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    command: [stele, backup, {{ $command }}, {{ .Values.backup.place | quote }}]
    {{- with $recipients }}
    args:
      {{- range . }}
      - {{ printf "--recipient=%v" . | quote }}
      {{- end }}
    {{- end }}
    {{- with $resources }}
    resources: {{ toJson . }}
    {{- end }}
    securityContext: {{- include "stele.security" . | nindent 6 }}
    env: {{- include "stele.client" . | nindent 6 }}
    {{- with .Values.backup.credentialsSecret }}
    envFrom: [{secretRef: {name: {{ . }}}}]
    {{- end }}
    volumeMounts:
      - {name: files, mountPath: /etc/stele, readOnly: true}
      - {name: token, mountPath: /run/token, readOnly: true}
      - {name: tmp, mountPath: /tmp}
volumes:
  - name: files
    secret: {{- include "stele.authority" . | nindent 6 }}
  - name: token
    secret: {secretName: {{ .Values.backup.tokenSecret }}, defaultMode: 0440}
  - name: tmp
    emptyDir: {}
{{- end }}
{{- end }}

{{- if .Values.backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "stele.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        spec:
          restartPolicy: Never  # A failed pod keeps its log.
          {{- include "stele.backupPod" (dict "root" . "command" "create") | nindent 10 }}
{{- end }}

{{- /* After `helm upgrade --reuse-values`, the defaults of values.yaml can be missing. */}}
{{- if (.Values.archive).enabled }}
{{- $labels := include "stele.runnerLabels" (dict "kind" "archiver" "release" .Release.Name) }}
{{- $resources := .Values.archive.resources | default (dict "requests" (dict "cpu" "100m" "memory" "256Mi") "limits" (dict "memory" "1Gi")) }}
---
# The archiver has no local state, and two pods can safely overlap during an upgrade.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-archive
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "stele.backupPod" (dict "root" . "command" "follow" "resources" $resources) | nindent 6 }}
{{- end }}
