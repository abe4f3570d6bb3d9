{{- define "mcpp.pipeline.agent" -}}
name: agent
memory: 64MiB
sources:
  pods:
    container_files:
      paths: ["/var/log/pods/*/*/*.log"]
      exclude:
        {{- $agent := include "mcpp.name" (dict "root" . "part" "agent") }}
        {{- range prepend (include "mcpp.unreadParts" . | fromJsonArray) $agent | uniq }}
        - /var/log/pods/{{ $.Release.Namespace }}_{{ . }}-*/mcpp/*
        {{- end }}
        {{- range .Values.select.excludeNamespaces }}
        - {{ printf "/var/log/pods/%v_*_*/*/*" . | quote }}
        {{- end }}
        {{- range .Values.select.excludeContainers }}
        - {{ printf "/var/log/pods/*/%v/*" . | quote }}
        {{- end }}
      namespaces: {{ toJson .Values.select.namespaces }}
      labels: {{ toJson .Values.select.labels }}
      kubernetes: { servers_only: {{ .Values.select.serversOnly }} }
stages:
  - parse: auto
  - extract: tools
  {{- include "mcpp.stages" . | nindent 2 }}
  {{- if and .Values.kafka.brokers .Values.clusterName }}
  - enrich: { fields: { mcpp_cluster: {{ quote .Values.clusterName }} } }
  {{- end }}
sinks:
{{- if .Values.kafka.brokers }}
  topic:
    kafka: {{- include "mcpp.kafka" . | nindent 6 }}
      topic: {{ quote .Values.kafka.topic }}
      {{- /* Another workload, such as a DaemonSet, may log more than one partition takes. */}}
      key: {{ .Values.select.serversOnly | ternary "{namespace}/{deployment}" "{namespace}/{pod}" | quote }}
    spool: { max_size: 512MiB }
{{- else }}
  {{- include "mcpp.sinks" . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Virtual nodes have no log files, and a pod that waits for one would hold up each update. */}}
{{- define "mcpp.realNodes" -}}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      - matchExpressions:
          - { key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate] }
          - { key: type, operator: NotIn, values: [virtual-kubelet] }
{{- end }}

{{- define "mcpp.agentAffinity" -}}
{{- $affinity := .Values.agent.affinity | default (include "mcpp.realNodes" . | fromYaml) | deepCopy }}
{{- with include "mcpp.awaitConsumers" . }}
  {{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $anti := $affinity.podAntiAffinity | default dict }}
  {{- $_ := fromJson . | append (get $anti $key | default list) | set $anti $key | set $affinity "podAntiAffinity" }}
{{- end }}
{{- toJson $affinity }}
{{- end }}

{{- if .Values.agent.enabled }}
{{- $part := dict "root" . "part" "agent" "counts" (empty .Values.kafka.brokers) }}
{{- $pods := dict "apiGroups" (list "") "resources" (list "pods") "verbs" (list "list" "watch") }}
{{- $workloads := dict "apiGroups" (list "apps") "resources" (list "deployments" "statefulsets" "daemonsets") "verbs" (list "list" "watch") }}
{{ include "mcpp.serviceAccount" $part }}
{{ include "mcpp.rbac" (merge (dict "rules" (list $pods $workloads)) $part) }}
---
{{ include "mcpp.configMap" $part }}
{{- with and (not .Values.agent.priorityClassName) .Values.agent.priority }}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: { name: {{ include "mcpp.qualifiedName" $part }} }
value: {{ int . }}
description: Keeps mcpp's agent on a full node.
{{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "mcpp.metadata" $part | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "mcpp.selector" $part | nindent 6 }}
  updateStrategy: { rollingUpdate: { maxUnavailable: 10% } }
  template: {{- include "mcpp.pod" $part | nindent 4 }}
{{- end }}
