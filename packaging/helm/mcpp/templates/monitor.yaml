{{/* The names that the monitor watches, or nothing. They become variables, which also reach alerts that are in files. */}}
{{- define "mcpp.forwarders" -}}
{{- $names := dict }}
{{- if .Values.agent.enabled }}
  {{- $_ := include "mcpp.name" (dict "root" . "part" "agent") | set $names "agents" }}
{{- end }}
{{- if and .Values.kafka.brokers .Values.aggregator.replicas }}
  {{- $_ := include "mcpp.name" (dict "root" . "part" "aggregator") | set $names "aggregators" }}
{{- end }}
{{- if and $names .Values.monitor.watchForwarders }}
  {{- set $names "namespace" .Release.Namespace | toJson }}
{{- end }}
{{- end }}

{{- define "mcpp.pipeline.monitor" -}}
name: monitor
sources:
  pods:
    kubernetes:
      all: {{ or .Values.select.serversOnly (empty .Values.select.labels) }}
      namespaces: {{ toJson .Values.select.namespaces }}
      labels: {{ toJson .Values.select.labels }}
      exclude: [ {{- range include "mcpp.unreadParts" . | fromJsonArray }} "{{ $.Release.Namespace }}/{{ . }}",{{ end }} ]
      {{- with .Values.select.excludeNamespaces }}
      exclude_namespaces: {{ toJson . }}
      {{- end }}
      {{- with .Values.select.excludeContainers }}
      exclude_containers: {{ toJson . }}
      {{- end }}
      logs: {{ empty .Values.kafka.brokers }}
      events: true
      since: 7d
{{- if .Values.kafka.brokers }}
  # As the only member of its group, the monitor keeps every partition, and so its windows.
  agents:
    kafka: {{- include "mcpp.kafka" . | nindent 6 }}
      topics: [{{ quote .Values.kafka.topic }}]
      group: {{ include "mcpp.group" (dict "root" . "part" "monitor") }}
      group_instance_id: ${POD_NAME}
    stages:
      - {{ include "mcpp.clusterFilter" . }}
{{- end }}
stages:
  - parse: auto
  - extract: tools
  {{- if and (not .Values.kafka.brokers) (or .Values.stages .Values.clusterName) }}
  # Lifecycle events bypass the stages, as they do with Kafka.
  - when: not exists(event.kind) or exists(tool.name)
    stages: {{- include "mcpp.stages" . | nindent 6 }}
  {{- end }}
{{- $alerts := .Values.monitor.alerts | default dict | deepCopy }}
{{- if kindIs "bool" $alerts }}
  {{- $alerts = dict }}
{{- else if and (kindIs "slice" $alerts) (kindIs "map" (first $alerts)) }}
  {{- $alerts = dict "alerts" $alerts }}
{{- end }}
{{- /* Any other value names files, which have their own settings. */}}
{{- if kindIs "map" $alerts }}
  {{- with .Values.clusterName }}{{ $alerts = merge $alerts (dict "host" (toString .)) }}{{ end }}
{{- end }}
alerts: {{- $alerts | default true | toYaml | nindent 2 }}
{{- end }}

{{- if .Values.monitor.enabled }}
{{- $part := dict "root" . "part" "monitor" "counts" false "replicas" 1 }}
{{- range .Values.select.namespaces }}
{{- if regexMatch "[^a-z0-9-]" . }}{{ fail (printf "select.namespaces: the monitor needs names, and %q is none" .) }}{{ end }}
{{- end }}
{{- $watch := list "list" "watch" }}
{{- $rules := list
  (dict "apiGroups" (list "") "resources" (list "pods" "events") "verbs" $watch)
  (dict "apiGroups" (list "apps") "resources" (list "deployments" "statefulsets" "daemonsets") "verbs" $watch)
  (dict "apiGroups" (list "metrics.k8s.io") "resources" (list "pods") "verbs" (list "list")) }}
{{- if not .Values.kafka.brokers }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "pods/log") "verbs" (list "get")) }}
{{- end }}
{{ include "mcpp.serviceAccount" $part }}
{{ include "mcpp.rbac" (merge (dict "rules" $rules "namespaces" .Values.select.namespaces) $part) }}
{{- if and (include "mcpp.forwarders" .) .Values.select.namespaces (not (has .Release.Namespace .Values.select.namespaces)) }}
{{- $pods := dict "apiGroups" (list "") "resources" (list "pods") "verbs" $watch }}
{{ include "mcpp.rbac" (merge (dict "rules" (list $pods) "namespaces" (list .Release.Namespace)) $part) }}
{{- end }}
---
{{ include "mcpp.statefulSet" $part }}
{{- end }}
