{{/*
Kubernetes refuses any change of a StatefulSet's volumeClaimTemplates, so these templates compare the values with the cluster.
`helm template` sees no cluster, and renders a first installation.
*/}}

{{/* A quantity in bytes. The API server rewrites quantities: 1.5Gi becomes 1536Mi. */}}
{{- define "mcpp.bytes" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- $unit := toString . | regexFind "[a-zA-Z]*$" }}
{{- toString . | trimSuffix $unit | float64 | mulf (get $units $unit | default 1) | int64 }}
{{- end }}

{{/* The name of the monitor's claim, if it gets storage although its StatefulSet has no claim template. */}}
{{- define "mcpp.separateClaim" -}}
{{- if and (eq .part "monitor") .root.Values.monitor.storage }}
  {{- $live := lookup "apps/v1" "StatefulSet" .root.Release.Namespace (include "mcpp.name" .) }}
  {{- if and $live (not (dig "spec" "volumeClaimTemplates" list $live)) }}
    {{- /* A claim template gives the same name, so a recreated StatefulSet finds the volume. */}}
    {{- printf "data-%s-0" (include "mcpp.name" .) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes a dict with `storage` and `storageClass`. */}}
{{- define "mcpp.claimSpec" -}}
accessModes: [ReadWriteOnce]
resources: { requests: { storage: {{ .storage }} } }
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The separate claim. Helm cannot adopt one that an earlier StatefulSet has created. */}}
{{- define "mcpp.claim" -}}
{{- with $name := include "mcpp.separateClaim" . }}
{{- $own := get $.root.Values $.part }}
{{- $live := lookup "v1" "PersistentVolumeClaim" $.root.Release.Namespace $name }}
{{- if or (not $live) (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ $.root.Release.Namespace }}
  labels: {{- include "mcpp.selector" $ | nindent 4 }}
  annotations: { helm.sh/resource-policy: keep }
spec: {{- include "mcpp.claimSpec" (dict "storage" $own.storage "storageClass" (dig "spec" "storageClassName" $own.storageClass $live)) | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The commands that must precede the upgrade of a part's storage, one on each line. */}}
{{- define "mcpp.storageRemedy" -}}
{{- $own := get .root.Values .part }}
{{- $name := include "mcpp.name" . }}
{{- $namespace := .root.Release.Namespace }}
{{- $bytes := include "mcpp.bytes" ($own.storage | default 0) | int64 }}
{{- $class := $own.storageClass | default "" }}
{{- with $live := lookup "apps/v1" "StatefulSet" $namespace $name }}
  {{- $commands := list }}
  {{- range $ordinal := until (empty $own.storage | ternary 0 (max 1 $live.spec.replicas) | int) }}
    {{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name $ordinal) }}
      {{- $claimed := include "mcpp.bytes" .spec.resources.requests.storage | int64 }}
      {{- if or (lt $bytes $claimed) (and $class (ne $class (.spec.storageClassName | default ""))) }}
        {{- $commands = printf "delete pvc %s  # DELETES ITS DATA: a volume cannot shrink or change its class" .metadata.name | append $commands }}
      {{- else if gt $bytes $claimed }}
        {{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $own.storage))) | toJson }}
        {{- $commands = printf "patch pvc %s -p '%s'  # needs a class with allowVolumeExpansion" .metadata.name $patch | append $commands }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- $template := dig "spec" "volumeClaimTemplates" list $live | first | default dict }}
  {{- $isResized := include "mcpp.bytes" (dig "spec" "resources" "requests" "storage" 0 $template) | int64 | ne $bytes }}
  {{- $isRefused := or $isResized (and $template (ne $class (dig "spec" "storageClassName" "" $template))) }}
  {{- if include "mcpp.separateClaim" $ }}
    {{- $isRefused = not (empty $commands) }}
  {{- end }}
  {{- if $isRefused }}
    {{- range printf "delete statefulset %s --cascade=foreground  # stops its pods; volumes and Kafka offsets stay" $name | prepend $commands }}
      {{- printf "\n  kubectl -n %s %s" $namespace . }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Stops an upgrade that Kubernetes would refuse halfway. Takes the chart's context. */}}
{{- define "mcpp.checkStorage" -}}
{{- $changes := list }}
{{- $commands := "" }}
{{- range $part := include "mcpp.statefulParts" . | fromJsonArray }}
  {{- with include "mcpp.storageRemedy" (dict "root" $ "part" $part) }}
    {{- $own := get $.Values $part }}
    {{- $changes = printf "%s.storage=%q with storageClass=%q" $part ($own.storage | default "" | toString) ($own.storageClass | default "") | append $changes }}
    {{- $commands = print $commands . }}
  {{- end }}
{{- end }}
{{- if $commands }}
  {{- fail (printf "cannot apply %s: a StatefulSet's storage is immutable; restore the values, or run these commands and upgrade again:%s" (join " and " $changes) $commands) }}
{{- end }}
{{- end }}
