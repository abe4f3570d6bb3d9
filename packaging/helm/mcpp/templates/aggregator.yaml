{{- define "mcpp.pipeline.aggregator" -}}
name: aggregator
sources:
  agents:
    kafka: {{- include "mcpp.kafka" . | nindent 6 }}
      topics: [{{ quote .Values.kafka.topic }}]
      group: {{ include "mcpp.group" (dict "root" . "part" "aggregator") }}
      group_instance_id: ${POD_NAME}
stages:
  - {{ include "mcpp.clusterFilter" . }}
  - parse: json
  {{- if or .Values.clusterName .Values.kafka.readAs }}
  - drop: mcpp_cluster
  {{- end }}
  - extract: tools
  {{- /* Other producers may write to the topic. */}}
  - redact: { payloads: {{ .Values.payloads | default "remove" }} }
sinks: {{- include "mcpp.sinks" . | nindent 2 }}
{{- end }}

{{- if and .Values.kafka.brokers .Values.aggregator.replicas }}
{{ include "mcpp.serviceAccount" (dict "root" . "part" "aggregator") }}
---
{{ include "mcpp.statefulSet" (dict "root" . "part" "aggregator" "counts" true "replicas" .Values.aggregator.replicas) }}
{{- else if and .Values.kafka.brokers .Values.sinks }}
{{ fail "with Kafka, only aggregators write to `sinks`; set aggregator.replicas, or remove the sinks" }}
{{- end }}
