{{- /* These checks render nothing, and fail before Helm changes an object. Helm renders the file with the last name first. */}}
{{- include "mcpp.checkValues" . }}
{{- include "mcpp.checkClusterNames" . }}
{{- $_ := include "mcpp.checkOffsets" . }}
{{- include "mcpp.checkStorage" . }}
