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
          {{- include "stele.pod" . | nindent 10 }}
          securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
          containers:
            - name: backup
              image: {{ include "stele.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [stele, backup, create, {{ .Values.backup.place | quote }}]
              securityContext: {{- include "stele.security" . | nindent 16 }}
              env:
                - name: STELE_ENDPOINTS
                  value: {{ range $index, $node := .Values.nodes }}{{ if $index }},{{ end }}https://{{ $.Release.Name }}-{{ $node.name }}.{{ $.Release.Namespace }}.svc:7400{{ end }}
                - {name: STELE_CA_FILE, value: /etc/stele/ca.pem}
                - {name: STELE_TOKEN_FILE, value: /run/token/token}
              {{- with .Values.backup.credentialsSecret }}
              envFrom: [{secretRef: {name: {{ . }}}}]
              {{- end }}
              volumeMounts:
                - {name: files, mountPath: /etc/stele, readOnly: true}
                - {name: token, mountPath: /run/token, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: files
              secret:
                secretName: {{ .Release.Name }}-{{ (first .Values.nodes).name }}
                defaultMode: 0440
                items: [{key: ca.pem, path: ca.pem}]
            - name: token
              secret: {secretName: {{ .Values.backup.tokenSecret }}, defaultMode: 0440}
            - name: tmp
              emptyDir: {}
{{- end }}
