{{- if .Values.backup.enabled }}
{{- $recipients := .Values.backup.recipients | default list }}
{{- if not (kindIs "slice" $recipients) }}
{{- fail "backup.recipients must be a list of public keys" }}
{{- end }}
{{- if regexMatch "(?i)AGE-SECRET-KEY-|PRIVATE KEY" (toString $recipients) }}
{{- fail "backup.recipients has a secret key: give its public key, which age-keygen -y prints" }}
{{- end }}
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
          {{- include "stele.pod" . | nindent 10 }}
          securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
          containers:
            - name: backup
              image: {{ include "stele.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [stele, backup, create, {{ .Values.backup.place | quote }}]
              {{- with $recipients }}
              args:
                {{- range . }}
                - {{ printf "--recipient=%v" . | quote }}
                {{- end }}
              {{- end }}
              securityContext: {{- include "stele.security" . | nindent 16 }}
              env: {{- include "stele.client" . | nindent 16 }}
              {{- with .Values.backup.credentialsSecret }}
              envFrom: [{secretRef: {name: {{ . }}}}]
              {{- end }}
              volumeMounts:
                - {name: files, mountPath: /etc/stele, readOnly: true}
                - {name: token, mountPath: /run/token, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: files
              secret: {{- include "stele.authority" . | nindent 16 }}
            - name: token
              secret: {secretName: {{ .Values.backup.tokenSecret }}, defaultMode: 0440}
            - name: tmp
              emptyDir: {}
{{- end }}
