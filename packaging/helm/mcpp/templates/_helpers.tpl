{{/* Each of these takes a dict with `root`, the chart's context, and `part`: agent, aggregator or monitor. */}}

{{- define "mcpp.name" -}}
{{ .root.Release.Name | trunc 40 | trimSuffix "-" }}-{{ .part }}
{{- end }}

{{/* The name of an object that has no namespace. */}}
{{- define "mcpp.clusterName" -}}
{{ .root.Release.Namespace }}-{{ include "mcpp.name" . }}
{{- end }}

{{- define "mcpp.selector" -}}
app.kubernetes.io/name: mcpp
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .part }}
{{- end }}

{{- define "mcpp.metadata" -}}
name: {{ include "mcpp.name" . }}
namespace: {{ .root.Release.Namespace }}
labels: {{- include "mcpp.selector" . | nindent 2 }}
{{- end }}

{{/* The settings that connect to Kafka, as members of a map. */}}
{{- define "mcpp.kafka" -}}
{{ merge (dict "brokers" .Values.kafka.brokers) .Values.kafka.settings | toYaml }}
{{- end }}

{{/* The user's sinks and the tool metrics, as members of `sinks`. */}}
{{- define "mcpp.sinks" -}}
{{- if hasKey .Values.sinks "scrape" }}{{ fail "the chart has a sink named scrape; choose another name" }}{{ end -}}
scrape:
  stages: [ { metrics: tools } ]
  prometheus: { listen: "0.0.0.0:9598" }
{{- with .Values.sinks }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "mcpp.configMap" -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "mcpp.metadata" . | nindent 2 }}
data:
  pipeline.yaml: | {{- include (print "mcpp.pipeline." .part) .root | nindent 4 }}
{{- end }}

{{/* Grants `rules` to the part's service account: in each of `namespaces`, or else in the whole cluster. */}}
{{- define "mcpp.rbac" -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "mcpp.metadata" . | nindent 2 }}
{{- range $namespace := .namespaces | default (list "") | uniq }}
{{- $kind := empty $namespace | ternary "ClusterRole" "Role" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: { name: {{ include "mcpp.clusterName" $ }}{{ with $namespace }}, namespace: {{ quote . }}{{ end }} }
rules: {{- toYaml $.rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: { name: {{ include "mcpp.clusterName" $ }}{{ with $namespace }}, namespace: {{ quote . }}{{ end }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ include "mcpp.clusterName" $ }} }
subjects: [ { kind: ServiceAccount, name: {{ include "mcpp.name" $ }}, namespace: {{ $.root.Release.Namespace }} } ]
{{- end }}
{{- end }}

{{/* The pod template. With `counts`, it serves tool metrics. */}}
{{- define "mcpp.pod" -}}
{{- $values := .root.Values }}
{{- $own := get $values .part }}
{{- $isAgent := eq .part "agent" -}}
metadata:
  labels: {{- include "mcpp.selector" . | nindent 4 }}
  annotations:
    # A changed pipeline replaces the pods.
    checksum/pipeline: {{ include (print "mcpp.pipeline." .part) .root | sha256sum | quote }}
    prometheus.io/scrape: "true"
    prometheus.io/port: {{ .counts | ternary "9598" "9600" | quote }}
spec:
  {{- if eq .part "aggregator" }}
  automountServiceAccountToken: false
  {{- else }}
  serviceAccountName: {{ include "mcpp.name" . }}
  {{- end }}
  {{- if and $isAgent $own.priority }}
  priorityClassName: {{ include "mcpp.clusterName" . }}
  {{- end }}
  # A Service named mcpp would set MCPP_PORT, and mcpp reads MCPP_* as flags.
  enableServiceLinks: false
  nodeSelector: {{ toJson $own.nodeSelector }}
  tolerations: {{ toJson $own.tolerations }}
  imagePullSecrets: [ {{- range $values.image.pullSecrets }} { name: {{ quote . }} },{{ end }} ]
  # mcpp drains for 20 s.
  terminationGracePeriodSeconds: 30
  {{- if $isAgent }}
  # Root owns the log files and the data directory, so this user needs no capability.
  securityContext: { runAsUser: 0, runAsGroup: 0 }
  {{- else }}
  securityContext: { runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch }
  {{- end }}
  containers:
    - name: mcpp
      image: {{ print (required "set image.repository to the image of packaging/Dockerfile" $values.image.repository) ":" ($values.image.tag | default .root.Chart.AppVersion) | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      args: [run, /etc/mcpp/pipeline.yaml, --data-dir, /var/lib/mcpp]
      env:
        - { name: MCPP_API, value: "0.0.0.0:9600" }
        - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
        - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
      {{- with $values.secret }}
      envFrom: [ { secretRef: { name: {{ quote . }} } } ]
      {{- end }}
      ports:
        - { name: api, containerPort: 9600 }
        {{- if .counts }}
        - { name: tool-metrics, containerPort: 9598 }
        {{- end }}
      livenessProbe: { httpGet: { path: /healthz, port: api }, timeoutSeconds: 5, failureThreshold: 6 }
      readinessProbe: { httpGet: { path: /readyz, port: api }, timeoutSeconds: 5 }
      resources: {{ toJson $own.resources }}
      securityContext:
        capabilities: { drop: [ALL] }
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        seccompProfile: { type: RuntimeDefault }
      volumeMounts:
        - { name: pipeline, mountPath: /etc/mcpp, readOnly: true }
        - { name: data, mountPath: /var/lib/mcpp }
        {{- if $isAgent }}
        - { name: logs, mountPath: /var/log/pods, readOnly: true }
        {{- end }}
  volumes:
    - { name: pipeline, configMap: { name: {{ include "mcpp.name" . }} } }
    {{- if $isAgent }}
    - { name: logs, hostPath: { path: /var/log/pods, type: Directory } }
    # Positions, spool and dead letters outlive the pod.
    - name: data
      hostPath:
        path: {{ $own.dataDir | default (printf "/var/lib/mcpp-%s-%s" .root.Release.Namespace .root.Release.Name) | quote }}
        type: DirectoryOrCreate
    {{- else if not $own.storage }}
    - { name: data, emptyDir: {} }
    {{- end }}
{{- end }}

{{/* The ConfigMap, the StatefulSet with `replicas` pods, and the Service that it needs. */}}
{{- define "mcpp.statefulSet" -}}
{{- $own := get .root.Values .part }}
{{- include "mcpp.configMap" . }}
---
apiVersion: v1
kind: Service
metadata: {{- include "mcpp.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- include "mcpp.selector" . | nindent 4 }}
  ports: [ { name: api, port: 9600 } ]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "mcpp.metadata" . | nindent 2 }}
spec:
  replicas: {{ .replicas }}
  serviceName: {{ include "mcpp.name" . }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "mcpp.selector" . | nindent 6 }}
  template: {{- include "mcpp.pod" . | nindent 4 }}
  {{- if $own.storage }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ $own.storage }} } }
        {{- with $own.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}
{{- end }}
