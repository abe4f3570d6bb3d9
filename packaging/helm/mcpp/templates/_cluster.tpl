{{/*
Separates the clusters that share a Kafka. These templates take the chart's context, unless they need a `part`.

Consumers select records by the field `mcpp_cluster`, because a log line may have its own `cluster`, and `stages` may change it.
*/}}

{{- define "mcpp.cluster" -}}
{{ .Values.clusterName | default "unnamed" }}
{{- end }}

{{/* The clusters whose records the release reads, with commas. The first names the consumer groups. */}}
{{- define "mcpp.readAs" -}}
{{ append (toStrings .Values.kafka.readAs) (include "mcpp.cluster" .) | uniq | join "," }}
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

{{/* Stops an upgrade that would abandon offsets or unread records. If only `kafka.readAs` asks for other groups, it returns a warning. */}}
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
  {{- $hasOtherGroups := ne (first $names) (first $oldNames) }}
  {{- if ne $cluster $oldCluster }}
    {{- /* Pods are replaced in no order, and an old consumer commits the records that it drops. So it must learn a name first. */}}
    {{- if and .Values.agent.enabled (not (has $cluster $oldNames)) }}
      {{- fail (printf "the running aggregators and monitor would skip the records of %q; first set only kafka.readAs to %s with `helm upgrade --wait`, and then change clusterName" $cluster (append $oldNames $cluster | toJson)) }}
    {{- else if or $hasOtherGroups (not (has $oldCluster $names)) }}
      {{- fail (printf "changing clusterName would skip the unread records of %q; set kafka.readAs to %s" $oldCluster (toJson $oldNames)) }}
    {{- end }}
  {{- else if and $hasOtherGroups .Values.kafka.readAs (eq (len $names) 1) }}
    {{- printf "WARNING: the consumer groups have changed. Unless you have copied the offsets, they start at the oldest record. They may deliver the records of %q again." $cluster }}
  {{- else if $hasOtherGroups }}
    {{- fail (printf "kafka.readAs changes the consumer groups from those of %q to those of %q; choose one:\n  to keep the groups and their offsets, in only one cluster of this Kafka, set kafka.readAs to %s\n  to start other groups, which deliver the records of %q again, set kafka.readAs to [%q]" (first $oldNames) (first $names) (toJson $oldNames) $cluster $cluster) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The label of a pod that reads the records of this name, which may itself be too long for a label. */}}
{{- define "mcpp.readsLabel" -}}
mcpp.reads-{{ sha256sum . | trunc 16 }}
{{- end }}

{{/* The labels of an aggregator or the monitor, as JSON. */}}
{{- define "mcpp.consumerLabels" -}}
{{- $labels := dict }}
{{- if .Values.kafka.brokers }}
  {{- range include "mcpp.readAs" . | splitList "," }}{{ $_ := set $labels (include "mcpp.readsLabel" .) "true" }}{{ end }}
{{- end }}
{{- toJson $labels }}
{{- end }}

{{/*
The agents' term of pod anti-affinity, as JSON: none starts while a consumer of the release would skip its records.

`helm template` and Argo CD cannot tell a first installation from an upgrade, so the scheduler enforces the order for them.
Consumers always read the name of their groups, so only another name needs the term.
*/}}
{{- define "mcpp.awaitConsumers" -}}
{{- $cluster := include "mcpp.cluster" . }}
{{- if and .Values.kafka.brokers (ne $cluster (include "mcpp.readAs" . | splitList "," | first)) }}
  {{- $selector := dict
    "matchLabels" (dict "app.kubernetes.io/name" "mcpp" "app.kubernetes.io/instance" .Release.Name)
    "matchExpressions" (list
      (dict "key" "app.kubernetes.io/component" "operator" "In" "values" (list "aggregator" "monitor"))
      (dict "key" (include "mcpp.readsLabel" $cluster) "operator" "DoesNotExist")) }}
  {{- /* All nodes that can run mcpp have the same value, so a consumer on any node counts. */}}
  {{- dict "labelSelector" $selector "topologyKey" "kubernetes.io/os" | toJson }}
{{- end }}
{{- end }}

{{- define "mcpp.checkClusterNames" -}}
{{- range append (toStrings .Values.kafka.readAs) (include "mcpp.cluster" .) }}
  {{- if not (regexMatch "^[a-zA-Z0-9][a-zA-Z0-9._-]*$" .) }}
    {{- fail (printf "invalid name %q in clusterName or kafka.readAs; use letters and digits, and then also `.`, `_` and `-`" .) }}
  {{- end }}
{{- end }}
{{- end }}
