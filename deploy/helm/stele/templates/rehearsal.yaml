{{- /* After `helm upgrade --reuse-values`, the defaults of values.yaml can be missing. */}}
{{- $given := .Values.rehearsal | default dict }}
{{- if and (or $given.enabled $given.restoreOn) (not $given.claim) }}
{{- fail "rehearsal needs a claim (an existing PersistentVolumeClaim), because its file must outlive the release" }}
{{- end }}
{{- if $given.enabled }}
{{- $hasArchive := (.Values.archive).enabled }}
{{- /* The alerts find the CronJobs by these names. */}}
{{- $schedules := dict "whole" ($given.schedule | default (empty $hasArchive | ternary "47 4 * * *" "47 4 * * 0")) }}
{{- if $hasArchive }}
{{- $_ := set $schedules "rehearsal" "7-59/10 * * * *" }}
{{- end }}
{{- range $job, $schedule := $schedules }}
{{- with $ }}
{{- $name := printf "%s-%s" .Release.Name $job }}
{{- if gt (len $name) 52 }}
{{- fail (printf "the CronJob's name %s has more than 52 characters: shorten the release's name" $name) }}
{{- end }}
{{- $labels := include "stele.runnerLabels" (dict "kind" "rehearsal" "release" .Release.Name) }}
{{- $resources := dict "requests" (dict "cpu" "1" "memory" "1Gi") "limits" (dict "memory" "4Gi") }}
{{- $file := printf "/rehearsals/%s" .Release.Name }}
{{- $args := list .Values.backup.place "--policy" "/run/rehearsal/policy" "--rehearsals" $file "--keep" (printf "%s.kept" $file) }}
{{- $args = concat $args ($given.args | default list) }}
{{- if eq $job "whole" }}
{{- $args = concat $args (list "--temp-dir" "/tmp" "--whole") }}
{{- else }}
{{- range .Values.backup.recipients }}
{{- $args = append $args (printf "--recipient=%v" .) }}
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ quote $schedule }}
  concurrencyPolicy: Forbid
  # A finished pod of the whole check keeps its volume.
  failedJobsHistoryLimit: {{ eq $job "whole" | ternary 1 7 }}
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      # A repetition that succeeds would hide a failure from the alerts.
      backoffLimit: 0
      activeDeadlineSeconds: {{ $given.timeoutSeconds | default 518400 | int }}
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec:
          restartPolicy: Never
          {{- include "stele.pod" (dict "Values" .Values "own" (dict "serviceAccountName" ($given.serviceAccountName | default .Values.backup.serviceAccountName))) | nindent 10 }}
          # Both jobs mount the claim, which may attach to only one machine.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {{- $labels | nindent 22 }}
          securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
          containers:
            - name: rehearsal
              image: {{ include "stele.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [steled, check-backup]
              args: {{ $args | toStrings | toJson }}
              resources: {{ $given.resources | default $resources | toJson }}
              securityContext: {{- include "stele.security" . | nindent 16 }}
              {{- with $given.credentialsSecret | default .Values.backup.credentialsSecret }}
              envFrom: [{secretRef: {name: {{ quote . }}}}]
              {{- end }}
              volumeMounts:
                - {name: policy, mountPath: /run/rehearsal, readOnly: true}
                - {name: rehearsals, mountPath: /rehearsals}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: policy
              secret: {secretName: {{ $given.policySecret | default "stele-rehearsal" | quote }}, defaultMode: 0440}
            - name: rehearsals
              persistentVolumeClaim: {claimName: {{ quote $given.claim }}}
            - name: tmp
              {{- if eq $job "whole" }}
              # It gets the plaintext, and Kubernetes deletes it with the pod.
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes: [ReadWriteOnce]
                    {{- with $given.scratchClassName | default .Values.storage.className }}
                    storageClassName: {{ quote . }}
                    {{- end }}
                    resources: {requests: {storage: {{ .Values.storage.size | quote }}}}
              {{- else }}
              emptyDir: {}
              {{- end }}
{{- end }}
{{- end }}
{{- end }}
