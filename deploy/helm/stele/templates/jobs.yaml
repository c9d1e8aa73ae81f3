{{- /* Jobs that compare sources, rotate series and save checkpoints. Each has a token and a trust policy. */}}
{{- define "stele.job" }}
{{- $root := .root }}
{{- $values := .values }}
{{- $name := printf "%s-%s" $root.Release.Name .name }}
{{- $labels := include "stele.runnerLabels" (dict "kind" .kind "release" $root.Release.Name) }}
{{- if gt (len $name) 52 }}
{{- fail (printf "the CronJob's name %s has more than 52 characters: shorten the name in the values" $name) }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ $values.schedule | default .schedule | quote }}
  {{- with .timeZone }}
  timeZone: {{ . }}
  {{- end }}
  concurrencyPolicy: Forbid
  failedJobsHistoryLimit: 7
  jobTemplate:
    spec:
      # A repetition that succeeds would hide a failure from the alerts.
      backoffLimit: 0
      {{- with $values.timeoutSeconds | default .timeoutSeconds }}
      activeDeadlineSeconds: {{ int . }}
      {{- end }}
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec:
          restartPolicy: Never
          {{- include "stele.pod" (dict "Values" $root.Values "own" $values) | nindent 10 }}
          securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
          containers:
            - name: {{ last .command }}
              image: {{ .image | default (printf "%s-sinks" (include "stele.image" $root)) | quote }}
              imagePullPolicy: {{ $root.Values.image.pullPolicy }}
              command: {{ toJson .command }}
              args: {{ required (printf "%s needs args" .name) $values.args | toStrings | toJson }}
              resources: {{ $values.resources | default $root.Values.compareResources | toJson }}
              securityContext: {{- include "stele.security" $root | nindent 16 }}
              env: {{- include "stele.client" $root | nindent 16 }}
                - {name: STELE_POLICY, value: /run/token/policy}
                - {name: STELE_STATE_DIR, value: /tmp/state}
                - {name: TMPDIR, value: /tmp}
              {{- with $values.credentialsSecret | default .credentialsSecret }}
              envFrom: [{secretRef: {name: {{ . | quote }}}}]
              {{- end }}
              volumeMounts:
                - {name: files, mountPath: /etc/stele, readOnly: true}
                - {name: token, mountPath: /run/token, readOnly: true}
                - {name: tmp, mountPath: /tmp}
                {{- if $values.exportClaim }}
                - {name: exports, mountPath: {{ .claimPath | default "/exports" }}}
                {{- end }}
          volumes:
            - name: files
              secret: {{- include "stele.authority" $root | nindent 16 }}
            - name: token
              secret: {secretName: {{ required (printf "%s needs a tokenSecret" .name) $values.tokenSecret | quote }}, defaultMode: 0440}
            - name: tmp
              emptyDir: {}
            {{- with $values.exportClaim }}
            - name: exports
              persistentVolumeClaim: {claimName: {{ . | quote }}}
            {{- end }}
{{- end }}

{{- range $name, $source := .Values.sources }}
{{- with $source.compare }}
{{- /* The alerts find the CronJob by this name. */}}
{{- include "stele.job" (dict
      "root" $ "kind" "comparison" "name" (printf "source-%s-compare" $name) "values" .
      "command" (list "stele" "source" "compare") "schedule" "17 3 * * *" "timeoutSeconds" 21600
      "image" $source.image "credentialsSecret" $source.credentialsSecret) }}
{{- end }}
{{- end }}
{{- range $name, $rotation := .Values.rotations }}
{{- if and (contains "--export-to" (toString $rotation.args)) (not $rotation.exportClaim) (not (regexMatch "--export-to[ =](s3a?|gs|az|azure|abfss?|https)://" (toString $rotation.args))) }}
{{- fail (printf "rotate-%s needs an exportClaim: without one, its exports are deleted with the pod" $name) }}
{{- end }}
{{- include "stele.job" (dict
      "root" $ "kind" "rotation" "name" (printf "rotate-%s" $name) "values" $rotation
      "command" (list "stele" "period" "rotate") "schedule" "0 * * * *" "timeZone" "Etc/UTC"
      "image" $rotation.image) }}
{{- end }}
