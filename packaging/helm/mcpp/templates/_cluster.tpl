{{/*
Separates the clusters that share a Kafka. These templates take the chart's context, unless they need a `part`.

Consumers select records by the field `mcpp_cluster`, because a log line may have its own `cluster`, and `stages` may change it.
*/}}

{{- define "mcpp.cluster" -}}
{{ .Values.clusterName | default "unnamed" }}
{{- end }}

{{/* The clusters whose records the release reads, with commas. The first names the consumer groups. */}}
{{- define "mcpp.readAs" -}}
{{ append (.Values.kafka.readAs | default list | toStrings) (include "mcpp.cluster" .) | uniq | join "," }}
{{- end }}

{{- define "mcpp.group" -}}
{{- $cluster := include "mcpp.readAs" .root | splitList "," | first }}
{{- include "mcpp.qualifiedName" . }}{{ if ne $cluster "unnamed" }}.{{ $cluster }}{{ end }}
{{- end }}

{{/* The stage that drops the records of other clusters. It precedes `parse`, which would give their deployments series. */}}
{{- define "mcpp.clusterFilter" -}}
{{- $conditions := list }}
{{- range include "mcpp.readAs" . | splitList "," }}
  {{- if eq . "unnamed" }}
    {{- $conditions = `not raw contains '"mcpp_cluster":"'` | append $conditions }}
  {{- else }}
    {{- $conditions = printf `raw contains '"mcpp_cluster":"%s"'` . | append $conditions }}
  {{- end }}
{{- end -}}
filter: {{ join " or " $conditions }}
{{- end }}

{{/* Stops an upgrade that would abandon offsets or unread records. If the values ask for that, it returns a warning. */}}
{{- define "mcpp.checkOffsets" -}}
{{- $installed := dict }}
{{- range $part := list "aggregator" "monitor" }}
  {{- $live := lookup "v1" "ConfigMap" $.Release.Namespace (include "mcpp.name" (dict "root" $ "part" $part)) }}
  {{- if dig "data" "pipeline.yaml" "" $live | fromYaml | dig "sources" "agents" "kafka" "" }}
    {{- $installed = $live }}
  {{- end }}
{{- end }}
{{- if and $installed .Values.kafka.brokers (include "mcpp.statefulParts" . | fromJsonArray) }}
  {{- $cluster := include "mcpp.cluster" . }}
  {{- $names := include "mcpp.readAs" . | splitList "," }}
  {{- $oldCluster := dig "metadata" "annotations" "mcpp.cluster" "unnamed" $installed }}
  {{- $oldNames := dig "metadata" "annotations" "mcpp.read-as" "unnamed" $installed | splitList "," }}
  {{- /* Pods are replaced in no order, and an old consumer commits the records that it drops. So it must learn a name first. */}}
  {{- $isUnknownName := and .Values.agent.enabled (not (has $cluster $oldNames)) }}
  {{- $keep := printf "set kafka.readAs to %s" (toJson $oldNames) }}
  {{- if $isUnknownName }}
    {{- $keep = printf "first set only kafka.readAs to %s with `helm upgrade --wait`, and then change clusterName" (append $oldNames $cluster | toJson) }}
  {{- end }}
  {{- if ne (first $names) (first $oldNames) }}
    {{- $effect := printf "deliver the records of %q again" $cluster }}
    {{- if ne $cluster $oldCluster }}
      {{- $effect = printf "skip the unread records of %q%s" $oldCluster (has $cluster $oldNames | ternary (print " and " $effect) "") }}
    {{- end }}
    {{- if and .Values.kafka.readAs (eq (len $names) 1) }}
      {{- printf "WARNING: the consumer groups have changed. Unless you have copied the offsets, they start at the oldest record. They may %s." $effect }}
    {{- else }}
      {{- fail (printf "clusterName and kafka.readAs change the consumer groups from those of %q to those of %q; choose one:\n  to keep the groups and their offsets, in only one cluster of this Kafka, %s\n  to start other groups, which %s, set kafka.readAs to [%q]" (first $oldNames) (first $names) $keep $effect $cluster) }}
    {{- end }}
  {{- else if not (has $oldCluster $names) }}
    {{- fail (printf "changing clusterName would skip the unread records of %q; %s" $oldCluster $keep) }}
  {{- else if $isUnknownName }}
    {{- printf "WARNING: until they are replaced, the running aggregators and monitor skip the records of %q. Those stay in the topic. To skip none in a change of name, %s." $cluster $keep }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "mcpp.checkClusterNames" -}}
{{- range append (.Values.kafka.readAs | default list | toStrings) (include "mcpp.cluster" .) }}
  {{- if not (regexMatch "^[a-zA-Z0-9][a-zA-Z0-9._-]*$" .) }}
    {{- fail (printf "invalid name %q in clusterName or kafka.readAs; use letters and digits, and then also `.`, `_` and `-`" .) }}
  {{- end }}
{{- end }}
{{- end }}
