{{/*
A template for one part takes a dict with `root`, the chart's context, and `part`: agent, aggregator or monitor.
*/}}

{{- define "mcpp.name" -}}
{{ .root.Release.Name | trunc 40 | trimSuffix "-" }}-{{ .part }}
{{- end }}

{{/* The name of an object that has no namespace. */}}
{{- define "mcpp.qualifiedName" -}}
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

{{/* The parts that have a StatefulSet, as JSON. */}}
{{- define "mcpp.statefulParts" -}}
{{ list (and .Values.kafka.brokers .Values.aggregator.replicas "aggregator") (and .Values.monitor.enabled "monitor") | compact | toJson }}
{{- end }}

{{/* The names of this release's workloads whose logs no value asks for, as JSON. */}}
{{- define "mcpp.unreadParts" -}}
{{- $names := list }}
{{- $selectsChart := eq "mcpp" (get (.Values.select.labels | default dict) "app.kubernetes.io/name" | toString) }}
{{- range $part := list "agent" "aggregator" "monitor" }}
  {{- $labels := include "mcpp.mergeStrings" (list $.Values.podLabels (get $.Values $part).podLabels) | fromJson }}
  {{- if not (or $.Values.select.ownPods $selectsChart (eq "true" (get $labels "mcpp.collect"))) }}
    {{- $names = include "mcpp.name" (dict "root" $ "part" $part) | append $names }}
  {{- end }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* The stages after `extract` for a line from a pod's log. Records from the topic have passed them. */}}
{{- define "mcpp.stages" -}}
- redact: { payloads: {{ .Values.payloads | default "remove" }} }
- enrich: { labels: true, image: true{{ with .Values.clusterName }}, fields: { cluster: {{ quote . }} }{{ end }} }
{{- with .Values.stages }}
{{ toYaml . }}
{{- end }}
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
  prometheus: { listen: "[::]:9598" }
{{- with .Values.sinks }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "mcpp.configMap" -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "mcpp.metadata" . | nindent 2 }}
  # The next upgrade compares its values with these.
  annotations:
    mcpp.cluster: {{ include "mcpp.cluster" .root | quote }}
    mcpp.read-as: {{ include "mcpp.readAs" .root | quote }}
data:
  pipeline.yaml: | {{- include (print "mcpp.pipeline." .part) .root | nindent 4 }}
{{- end }}

{{/* Empty for aggregators that use the namespace's default account, with its pull secrets and cloud identity. */}}
{{- define "mcpp.serviceAccountName" -}}
{{- $account := (get .root.Values .part).serviceAccount | required (print .part ".serviceAccount is missing; upgrade with --reset-then-reuse-values") }}
{{- if or (ne .part "aggregator") $account.name $account.annotations }}
{{- $account.name | default (include "mcpp.name" .) }}
{{- end }}
{{- end }}

{{- define "mcpp.serviceAccount" -}}
{{- $account := (get .root.Values .part).serviceAccount }}
{{- if and (include "mcpp.serviceAccountName" .) $account.create -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "mcpp.serviceAccountName" . }}
  namespace: {{ .root.Release.Namespace }}
  labels: {{- include "mcpp.selector" . | nindent 4 }}
  annotations: {{ include "mcpp.mergeStrings" (list $account.annotations) }}
{{- end }}
{{- end }}

{{/* Grants `rules` to the part's service account: in each of `namespaces`, or else in the whole cluster. */}}
{{- define "mcpp.rbac" -}}
{{- range $namespace := .namespaces | default (list "") | uniq }}
{{- $kind := empty $namespace | ternary "ClusterRole" "Role" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: { name: {{ include "mcpp.qualifiedName" $ }}{{ with $namespace }}, namespace: {{ quote . }}{{ end }} }
rules: {{- toYaml $.rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: { name: {{ include "mcpp.qualifiedName" $ }}{{ with $namespace }}, namespace: {{ quote . }}{{ end }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ include "mcpp.qualifiedName" $ }} }
subjects: [ { kind: ServiceAccount, name: {{ include "mcpp.serviceAccountName" $ }}, namespace: {{ $.root.Release.Namespace }} } ]
{{- end }}
{{- end }}

{{/* Merges a list of maps; the last wins. Values become strings, because `--set` makes `true` a boolean. */}}
{{- define "mcpp.mergeStrings" -}}
{{- $merged := dict }}
{{- range compact . }}
  {{- range $key, $value := . }}
    {{- $_ := set $merged $key (kindIs "string" $value | ternary $value (toJson $value)) }}
    {{- if kindIs "invalid" $value }}{{ $_ = unset $merged $key }}{{ end }}
  {{- end }}
{{- end }}
{{- toJson $merged }}
{{- end }}

{{/* The part's variables. The last of one name wins, because server-side apply refuses duplicates. */}}
{{- define "mcpp.env" -}}
{{- $builtIn := list
  (dict "name" "MCPP_API" "value" "[::]:9600")
  (dict "name" "NODE_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "spec.nodeName")))
  (dict "name" "POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name"))) }}
{{- with and (eq .part "monitor") (include "mcpp.forwarders" .root) }}
  {{- range $key, $value := fromJson . }}
    {{- $builtIn = dict "name" (upper $key | print "MCPP_FORWARDERS_") "value" $value | append $builtIn }}
  {{- end }}
{{- end }}
{{- $names := list }}
{{- $byName := dict }}
{{- range list $builtIn .root.Values.env (get .root.Values .part).env | compact }}
  {{- if not (kindIs "slice" .) }}{{ fail "env is not a list; write [ { name: NAME, value: TEXT } ]" }}{{ end }}
  {{- range . }}
    {{- $names = append $names .name }}
    {{- $_ := merge (omit . "value") (include "mcpp.mergeStrings" (list (pick . "value")) | fromJson) | set $byName .name }}
  {{- end }}
{{- end }}
{{- range uniq $names }}
- {{ get $byName . | toJson }}
{{- end }}
{{- end }}

{{/* The pod template. With `counts`, it serves tool metrics. */}}
{{- define "mcpp.pod" -}}
{{- $values := .root.Values }}
{{- $own := get $values .part }}
{{- $isAgent := eq .part "agent" }}
{{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" (.counts | ternary "9598" "9600") }}
{{- /* A changed pipeline replaces the pods. */}}
{{- $checksum := dict "checksum/pipeline" (include (print "mcpp.pipeline." .part) .root | sha256sum) }}
{{- $reads := $isAgent | ternary dict (include "mcpp.consumerLabels" .root | fromJson) -}}
metadata:
  labels: {{ include "mcpp.mergeStrings" (list $values.podLabels $own.podLabels $reads (include "mcpp.selector" . | fromYaml)) }}
  annotations: {{ include "mcpp.mergeStrings" (list $scrape $values.podAnnotations $own.podAnnotations $checksum) }}
spec:
  {{- if eq .part "aggregator" }}
  automountServiceAccountToken: false
  {{- end }}
  {{- /* An omitted name would be restored from the deprecated field `serviceAccount`. */}}
  serviceAccountName: {{ include "mcpp.serviceAccountName" . | default "default" }}
  {{- if $own.priorityClassName }}
  priorityClassName: {{ quote $own.priorityClassName }}
  {{- else if and $isAgent $own.priority }}
  priorityClassName: {{ include "mcpp.qualifiedName" . }}
  {{- end }}
  {{- $optional := pick $own "affinity" "topologySpreadConstraints" "initContainers" "dnsConfig" "hostAliases" }}
  {{- if $isAgent }}{{ $_ := include "mcpp.agentAffinity" .root | fromJson | set $optional "affinity" }}{{ end }}
  {{- range $key, $value := $optional }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  # A Service named mcpp would set MCPP_PORT, and mcpp reads MCPP_* as flags.
  enableServiceLinks: false
  nodeSelector: {{ toJson $own.nodeSelector }}
  tolerations: {{ toJson $own.tolerations }}
  imagePullSecrets: [ {{- range $values.image.pullSecrets }} { name: {{ quote . }} },{{ end }} ]
  # mcpp drains for 20 s.
  terminationGracePeriodSeconds: 30
  {{- $user := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001 "fsGroupChangePolicy" "OnRootMismatch" }}
  {{- if $isAgent }}
  # Root owns the log files and the data directory, so this user needs no capability.
  {{- $user = dict "runAsUser" 0 "runAsGroup" 0 }}
  {{- end }}
  securityContext: {{ $own.podSecurityContext | default dict | mergeOverwrite $user | toJson }}
  containers:
    - name: mcpp
      image: {{ print (required "set image.repository to the image of packaging/Dockerfile" $values.image.repository) ":" ($values.image.tag | default .root.Chart.AppVersion) | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      args: [run, /etc/mcpp/pipeline.yaml, --data-dir, /var/lib/mcpp]
      env: {{- include "mcpp.env" . | trim | nindent 8 }}
      {{- $secret := empty $values.secret | ternary list (list (dict "secretRef" (dict "name" (toString $values.secret)))) }}
      {{- with concat $secret ($values.envFrom | default list) ($own.envFrom | default list) }}
      envFrom: {{ toJson . }}
      {{- end }}
      ports:
        - { name: api, containerPort: 9600 }
        {{- if .counts }}
        - { name: tool-metrics, containerPort: 9598 }
        {{- end }}
      livenessProbe: { httpGet: { path: /healthz, port: api }, timeoutSeconds: 5, failureThreshold: 6 }
      readinessProbe: { httpGet: { path: /readyz, port: api }, timeoutSeconds: 5 }
      resources: {{ pick ($own.resources | default dict) "requests" "limits" "claims" | toJson }}
      {{- $restricted := dict
        "capabilities" (dict "drop" (list "ALL"))
        "allowPrivilegeEscalation" (dig "privileged" false ($own.securityContext | default dict))
        "readOnlyRootFilesystem" true
        "seccompProfile" (dict "type" "RuntimeDefault") }}
      securityContext: {{ $own.securityContext | default dict | mergeOverwrite $restricted | toJson }}
      volumeMounts:
        - { name: pipeline, mountPath: /etc/mcpp, readOnly: true }
        - { name: data, mountPath: /var/lib/mcpp }
        {{- if $isAgent }}
        - { name: logs, mountPath: /var/log/pods, readOnly: true }
        {{- end }}
        {{- range concat ($values.extraVolumeMounts | default list) ($own.extraVolumeMounts | default list) }}
        - {{ toJson . }}
        {{- end }}
    {{- range $own.extraContainers }}
    - {{ toJson . }}
    {{- end }}
  volumes:
    - { name: pipeline, configMap: { name: {{ include "mcpp.name" . }} } }
    {{- if $isAgent }}
    - { name: logs, hostPath: { path: /var/log/pods, type: Directory } }
    {{- if $own.dataVolume }}
    - {{ merge (dict "name" "data") $own.dataVolume | toJson }}
    {{- else }}
    # Positions, spool and dead letters outlive the pod.
    - name: data
      hostPath:
        path: {{ $own.dataDir | default (printf "/var/lib/mcpp-%s-%s" .root.Release.Namespace .root.Release.Name) | quote }}
        type: DirectoryOrCreate
    {{- end }}
    {{- else if not $own.storage }}
    - { name: data, emptyDir: {} }
    {{- else if include "mcpp.separateClaim" . }}
    - { name: data, persistentVolumeClaim: { claimName: {{ include "mcpp.separateClaim" . }} } }
    {{- end }}
    {{- range concat ($values.extraVolumes | default list) ($own.extraVolumes | default list) }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{/* The ConfigMap, the StatefulSet with `replicas` pods, and the Service that it needs. */}}
{{- define "mcpp.statefulSet" -}}
{{- $own := get .root.Values .part }}
{{- include "mcpp.configMap" . }}
{{- include "mcpp.claim" . }}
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
  {{- if and $own.storage (not (include "mcpp.separateClaim" .)) }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{- include "mcpp.claimSpec" $own | nindent 8 }}
  {{- end }}
{{- end }}
