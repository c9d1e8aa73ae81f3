{{- with .Values.gateway }}
{{- if .enabled }}
{{- $gateway := . }}
{{- $service := printf "%s-api" $.Release.Name }}
# Any ready node: followers forward to the leader.
apiVersion: v1
kind: Service
metadata:
  name: {{ $service }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
spec:
  selector: {{- include "stele.labels" $ | nindent 4 }}
  ports:
    # By name, which leaves out the release's other pods.
    - {name: https, port: 7400, targetPort: http}
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  name: {{ $service }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
spec:
  targetRefs:
    - {group: "", kind: Service, name: {{ $service }}}
  validation:
    # All certificates that steled makes for nodes have this name.
    hostname: localhost
    caCertificateRefs:
      - {group: "", kind: ConfigMap, name: {{ required "gateway.caConfigMap is required" .caConfigMap | quote }}}
{{- if not .parentRefs }}
{{- fail "gateway.parentRefs is required" }}
{{- end }}
{{- range $ledger := .ledgers | default list | uniq }}
{{- if not (and (kindIs "string" $ledger) (regexMatch "^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}$" (toString $ledger))) }}
{{- fail (printf "gateway.ledgers: %v is not the name of a ledger; put numbers in quotes" $ledger) }}
{{- end }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  # Names of ledgers are not always valid in Kubernetes.
  name: {{ $.Release.Name }}-{{ sha256sum $ledger | trunc 16 }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
spec:
  parentRefs: {{ toJson $gateway.parentRefs }}
  hostnames: [{{ required "gateway.hostname is required" $gateway.hostname | quote }}]
  rules:
    - matches:
        # A prefix matches whole segments, and the longest one wins.
        - path: {type: PathPrefix, value: /v1/ledgers/{{ $ledger }}}
        {{- range list "/v1/ledgers/$system" "/v1/cluster" "/v1/access" }}
        - path: {type: PathPrefix, value: {{ . }}}
          headers: [{name: Stele-Ledger, value: {{ quote $ledger }}}]
        # A browser's preflight has no such header. Any cluster can answer it.
        - path: {type: PathPrefix, value: {{ . }}}
          method: OPTIONS
        {{- end }}
      filters:
        - type: ResponseHeaderModifier
          responseHeaderModifier: {remove: [X-Stele-Node]}
      # Streams have no end.
      timeouts: {request: 0s}
      backendRefs:
        - {name: {{ $service }}, port: 7400}
{{- end }}
{{- end }}
{{- end }}
