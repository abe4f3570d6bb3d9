{{/* The keys of each map of values.yaml, which templates cannot read. Other maps are free-form. A parent chart sets `global` and `enabled`. */}}
{{- define "mcpp.knownValues" -}}
{{- $shared := "env, envFrom, extraVolumes, extraVolumeMounts, podAnnotations, podLabels" }}
{{- $pod := print $shared ", serviceAccount, nodeSelector, tolerations, affinity, priorityClassName, podSecurityContext, securityContext, initContainers, extraContainers, dnsConfig, hostAliases, resources" -}}
"": [image, clusterName, secret, select, stages, sinks, kafka, agent, aggregator, monitor, global, enabled, {{ $shared }}]
image.: [repository, tag, pullPolicy, pullSecrets]
select.: [serversOnly, namespaces, labels, excludeNamespaces, excludeContainers, ownPods]
kafka.: [brokers, topic, settings, readAs]
agent.: [enabled, priority, dataDir, dataVolume, {{ $pod }}]
aggregator.: [replicas, storage, storageClass, topologySpreadConstraints, {{ $pod }}]
monitor.: [enabled, alerts, watchForwarders, storage, storageClass, {{ $pod }}]
{{- range list "agent" "aggregator" "monitor" }}
{{ . }}.serviceAccount.: [create, name, annotations]
{{ . }}.resources.: [requests, limits, claims]
{{- end }}
{{- end }}

{{/* The percentage of bigrams that a list of two names shares. */}}
{{- define "mcpp.similarity" -}}
{{- $one := printf " %s " (first . | lower) }}
{{- $other := printf " %s " (last . | lower) }}
{{- $shared := 0 }}
{{- range $at := until (sub (len $one) 1 | int) }}
  {{- if contains (substr $at (add $at 2 | int) $one) $other }}{{ $shared = add1 $shared }}{{ end }}
{{- end }}
{{- div (mul 200 $shared) (add (len $one) (len $other) -2) }}
{{- end }}

{{/* The known value that is most like `key`. One under the same `prefix` needs less similarity. */}}
{{- define "mcpp.nearestValue" -}}
{{- $nearest := "" }}
{{- $best := 70 }}
{{- range $prefix, $keys := .known }}
  {{- range $keys }}
    {{- $score := include "mcpp.similarity" (list $.key .) | add (eq $prefix $.prefix | ternary 25 0) }}
    {{- if gt $score $best }}
      {{- $best = $score }}
      {{- $nearest = print $prefix . }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $nearest }}
{{- end }}

{{/* A warning for each unknown key in `values`, the map at `prefix`. */}}
{{- define "mcpp.unknownValues" -}}
{{- range $key, $value := .values }}
  {{- $inner := print $.prefix $key "." }}
  {{- if not (get $.known $.prefix | has $key) }}
    {{- printf "\nWARNING: unknown value %s%s" $.prefix $key }}
    {{- with include "mcpp.nearestValue" (dict "known" $.known "prefix" $.prefix "key" $key) }}; did you mean {{ . }}?{{ end }}
  {{- else if and (hasKey $.known $inner) (kindIs "map" $value) }}
    {{- include "mcpp.unknownValues" (dict "known" $.known "prefix" $inner "values" $value) }}
  {{- end }}
{{- end }}
{{- end }}
