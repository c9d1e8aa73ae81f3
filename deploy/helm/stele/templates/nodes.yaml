{{- /* A StatefulSet a node: each stays in its zone, and gets a secret with its own key only. */}}
{{- range .Values.nodes }}
{{- $inMaintenance := has (toString .name) (toStrings $.Values.maintenance) }}
{{- /* Only on request: a claim that is in use, or in another zone, would keep the pod of a repair from starting. */}}
{{- $restores := and $inMaintenance (eq (toString .name) (toString ($.Values.rehearsal).restoreOn)) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ .name }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ $.Release.Name }}-{{ .name }}
  # An upgrade would restart all nodes at once: each has its own set. NOTES.txt has the commands to restart them in turn.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- include "stele.labels" $ | nindent 6 }}
      stele/node: {{ .name }}
  template:
    metadata:
      labels: {{- include "stele.labels" $ | nindent 8 }}
        stele/node: {{ .name }}
    spec:
      # At each start, the default policy would give the group write access to the private key in the volume.
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      {{- include "stele.pod" $ | nindent 6 }}
      terminationGracePeriodSeconds: 30
      {{- if .zone }}
      nodeSelector: {topology.kubernetes.io/zone: {{ .zone | quote }}}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "stele.labels" $ | nindent 14 }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "stele.labels" $ | nindent 18 }}
      containers:
        - name: stele
          image: {{ include "stele.image" $ }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          securityContext: {{- include "stele.security" $ | nindent 12 }}
          resources: {{- toYaml $.Values.resources | nindent 12 }}
          ports:
            - {name: http, containerPort: 7400}
            - {name: raft, containerPort: 7500}
          {{- if $inMaintenance }}
          # Process 1 ignores SIGTERM unless it has a handler.
          command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
          {{- with $.Values.backup.credentialsSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}, optional: true}}]
          {{- end }}
          {{- else }}
          args: [serve, --config, /etc/stele/{{ .name }}.toml]
          # A start may take a day. A node that is killed while it opens a large store would only begin again.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          # Whether the process runs: a cluster without a majority must not have its nodes killed.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          # Whether the node counts for the majority and cosigns: the disruption budget then keeps the others running.
          readinessProbe:
            httpGet: {path: "/readyz?for=majority", port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: files, mountPath: /etc/stele, readOnly: true}
            - {name: data, mountPath: /var/lib/stele}
            - {name: tmp, mountPath: /tmp}
            {{- if $restores }}
            - {name: rehearsals, mountPath: /rehearsals, readOnly: true}
            {{- end }}
      volumes:
        - name: files
          secret: {secretName: {{ $.Release.Name }}-{{ .name }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
        {{- if $restores }}
        - name: rehearsals
          persistentVolumeClaim: {claimName: {{ quote $.Values.rehearsal.claim }}}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ $.Values.storage.size }}}}
---
# Where the other nodes and clients reach this one, also before it is ready: it founds the cluster with them.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ .name }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "stele.labels" $ | nindent 4 }}
    stele/node: {{ .name }}
  ports:
    - {name: http, port: 7400}
    - {name: raft, port: 7500}
{{- end }}
---
# Evict a pod, for example to drain a machine, only while all other nodes count for the majority.
{{- /* `helm template` prints no notes. */}}
{{- include "stele.warnings" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "stele.labels" . | nindent 4 }}
spec:
  # Not maxUnavailable, which leaves out a StatefulSet without a pod.
  minAvailable: {{ sub (len .Values.nodes) 1 }}
  selector:
    matchLabels: {{- include "stele.labels" . | nindent 6 }}
