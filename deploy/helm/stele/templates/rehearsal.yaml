{{- /* After `helm upgrade --reuse-values`, the defaults of values.yaml can be missing. */}}
{{- $given := .Values.rehearsal | default dict }}
{{- if and (or $given.enabled $given.restoreOn) (not $given.claim) }}
{{- fail "rehearsal needs a claim (an existing PersistentVolumeClaim), because its file must outlive the release" }}
{{- end }}
{{- if $given.enabled }}
{{- /* The alerts find the CronJob by this name. */}}
{{- $name := printf "%s-rehearsal" .Release.Name }}
{{- if gt (len $name) 52 }}
{{- fail (printf "the CronJob's name %s has more than 52 characters: shorten the release's name" $name) }}
{{- end }}
{{- $labels := include "stele.runnerLabels" (dict "kind" "rehearsal" "release" .Release.Name) }}
{{- $requests := dict "cpu" "1" "memory" "1Gi" "ephemeral-storage" .Values.storage.size }}
{{- $resources := dict "requests" $requests "limits" (dict "memory" "4Gi") }}
{{- $args := list .Values.backup.place "--policy" "/run/rehearsal/policy" "--temp-dir" "/tmp" }}
{{- $args = concat $args (list "--rehearsals" (printf "/rehearsals/%s" .Release.Name)) ($given.args | default list) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ $given.schedule | default "47 4 * * *" | quote }}
  concurrencyPolicy: Forbid
  failedJobsHistoryLimit: 7
  jobTemplate:
    spec:
      # A repetition that succeeds would hide a failure from the alerts.
      backoffLimit: 0
      activeDeadlineSeconds: {{ $given.timeoutSeconds | default 82800 | int }}
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec:
          restartPolicy: Never
          {{- include "stele.pod" . | nindent 10 }}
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
            # The plaintext is on the machine's disk, and Kubernetes deletes it even after a kill.
            - name: tmp
              emptyDir: {}
{{- end }}
