{{- /* The name of everything that is there once for each release. */}}
{{- define "keelson.name" -}}
{{- if contains "keelson" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-keelson{{ end }}
{{- end }}

{{- define "keelson.selector" -}}
app.kubernetes.io/name: keelson
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /*
The chart and its version as a label value. Flux appends "+REVISION" to the version. That part is dropped, not
escaped: pods have this label, so every commit would restart them.
*/}}
{{- define "keelson.chart" -}}
{{ printf "%s-%s" .Chart.Name (splitList "+" .Chart.Version | first) | trunc 63 | trimAll "-." }}
{{- end }}

{{- define "keelson.release-labels" -}}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "keelson.chart" . }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "keelson.labels" -}}
{{ include "keelson.selector" . }}
{{ include "keelson.release-labels" . }}
{{- end }}

{{- /* Backup pods must not match the selector: the Services and the disruption budget would count them as members. */}}
{{- define "keelson.backup-selector" -}}
app.kubernetes.io/name: keelson-backup
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "keelson.backup-labels" -}}
{{ include "keelson.backup-selector" . }}
{{ include "keelson.release-labels" . }}
{{- end }}

{{- define "keelson.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{- /* What the pods of members and of backups have in common. Defaults are here because `helm upgrade --reuse-values` adds none. */}}
{{- define "keelson.pod" -}}
automountServiceAccountToken: false
# A Service named keelson would set KEELSON_* variables, which the server reads as flags.
enableServiceLinks: false
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 0 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 0 }}
{{- end }}
securityContext:
{{- with .Values.podSecurityContext }}{{ toYaml . | nindent 2 }}
{{- else }}
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}
{{- end }}

{{- define "keelson.container" -}}
image: {{ include "keelson.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
{{- with .Values.securityContext }}{{ toYaml . | nindent 2 }}
{{- else }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
{{- end }}

{{- define "keelson.client-scheme" -}}
{{ if .Values.tls.clientSecretName }}https{{ else }}http{{ end }}
{{- end }}

{{- define "keelson.peer-scheme" -}}
{{ if .Values.tls.peerSecretName }}https{{ else }}http{{ end }}
{{- end }}

{{- /* Where a member is reached, by its name. */}}
{{- define "keelson.domain" -}}
{{ include "keelson.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}
