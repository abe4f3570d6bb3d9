{{- /* These checks render nothing, and fail before Helm changes an object. */}}
{{- include "mcpp.checkClusterNames" . }}
{{- $_ := include "mcpp.checkOffsets" . }}
{{- include "mcpp.checkStorage" . }}
