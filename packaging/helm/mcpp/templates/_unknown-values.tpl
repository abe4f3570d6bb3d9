{{/* The keys of each map of values.yaml, which templates cannot read. A parent chart sets `global` and `enabled`. */}}
{{- define "mcpp.knownValues" -}}
{{- $shared := "env, envFrom, extraVolumes, extraVolumeMounts, podAnnotations, podLabels" }}
{{- $pod := print $shared ", serviceAccount, nodeSelector, tolerations, affinity, priorityClassName, podSecurityContext, securityContext, initContainers, extraContainers, dnsConfig, hostAliases, resources" -}}
"": [image, clusterName, secret, select, payloads, stages, sinks, kafka, agent, aggregator, monitor, global, enabled, {{ $shared }}]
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

{{/* The values whose keys are the user's, or those of Kubernetes or a pipeline file. `env` has its own check. */}}
{{- define "mcpp.freeFormValues" -}}
global labels sinks settings alerts dataVolume nodeSelector affinity annotations podAnnotations podLabels podSecurityContext
securityContext dnsConfig requests limits env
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

{{/* A line for each unknown key in `values`, the map at `prefix`. Helm's `null` removes a key. */}}
{{- define "mcpp.unknownValues" -}}
{{- $freeForm := regexSplit `\s` (include "mcpp.freeFormValues" .) -1 }}
{{- $keys := get .known .prefix | default list }}
{{- range $key, $value := .values }}
  {{- if has $key $keys }}
    {{- if and (kindIs "map" $value) (not (has $key $freeForm)) }}
      {{- include "mcpp.unknownValues" (dict "known" $.known "prefix" (print $.prefix $key ".") "values" $value) }}
    {{- end }}
  {{- else if not (kindIs "invalid" $value) }}
    {{- printf "\n  %s%s" $.prefix $key }}
    {{- if not $keys }}; {{ trimSuffix "." $.prefix }} is not a map
    {{- else }}
      {{- with include "mcpp.nearestValue" (dict "known" $.known "prefix" $.prefix "key" $key) }}; did you mean {{ . }}?{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "mcpp.checkValues" -}}
{{- with include "mcpp.unknownValues" (dict "known" (include "mcpp.knownValues" . | fromYaml) "prefix" "" "values" .Values) }}
  {{- fail (printf "unknown values:%s\ncorrect or remove them; `helm show values` lists the known ones, and `--reset-then-reuse-values --set NAME=null` removes one from a release" .) }}
{{- end }}
{{- end }}
