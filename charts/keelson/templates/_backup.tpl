{{- /* The pod of `keelson backup`. Takes the root, whether it follows, its flag --to, and its claim. */}}
{{- define "keelson.backup-pod" -}}
{{- $follows := index . 1 }}
{{- $to := index . 2 }}
{{- $claim := index . 3 }}
{{- with index . 0 }}
{{- $root := . }}
{{- $backup := .Values.backup }}
{{- $hasS3Ca := or $backup.s3.caSecretName $backup.s3.caConfigMapName }}
{{- /* Values written for the former default of 15 minutes must retain backups for as long. */}}
{{- $keep := int $backup.keep }}
{{- if not $backup.schedule }}
{{- $keep = div (mul $keep 15 | add 3) 4 | min 4294967295 }}
{{- end }}
{{- $endpoints := list }}
{{- range include "keelson.pods" . | splitList " " }}
{{- $endpoints = append $endpoints (printf "%s://%s.%s:2379" (include "keelson.client-scheme" $root) . (include "keelson.domain" $root)) }}
{{- end }}
metadata:
  labels: {{- merge (include "keelson.backup-labels" . | fromYaml) ($backup.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with $backup.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if not $follows }}
  restartPolicy: Never
  {{- end }}
  {{- include "keelson.pod" . | nindent 2 }}
  {{- with $backup.serviceAccountName }}
  serviceAccountName: {{ . | quote }}
  {{- end }}
  containers:
  - name: backup
    {{- include "keelson.container" . | nindent 4 }}
    args:
    - backup
    {{- if $follows }}
    - --follow
    - --listen-metrics=0.0.0.0:2383
    {{- end }}
    # In a fixed order, not through the Service: backups of the same member share their files.
    - --endpoints={{ join "," $endpoints }}
    - {{ $to | quote }}
    {{- with $backup.keepFor }}
    - --keep-for={{ . }}
    {{- else }}
    - --keep={{ $keep }}
    {{- end }}
    {{- range ($backup.encryption).recipients }}
    - {{ printf "--recipient=%s" . | quote }}
    {{- end }}
    {{- if .Values.tls.clientSecretName }}
    - --cacert=/etc/keelson/client/ca.crt
    - --cert=/etc/keelson/client/tls.crt
    - --key=/etc/keelson/client/tls.key
    {{- end }}
    {{- with $backup.args }}{{ toYaml . | nindent 4 }}{{- end }}
    {{- with concat (include "keelson.s3-env" $backup | fromYamlArray) ($backup.env | default list) }}
    env: {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- with $backup.s3.secretName }}
    envFrom:
    - secretRef: {name: {{ . | quote }}}
    {{- end }}
    {{- with $backup.resources }}
    resources: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- if $follows }}
    ports:
    - {name: metrics, containerPort: 2383}
    {{- end }}
    volumeMounts:
    - {name: tmp, mountPath: /tmp}
    {{- if not $backup.s3.url }}
    - {name: backups, mountPath: /backups}
    {{- end }}
    {{- if .Values.tls.clientSecretName }}
    - {name: client-tls, mountPath: /etc/keelson/client, readOnly: true}
    {{- end }}
    {{- if $hasS3Ca }}
    - {name: s3-ca, mountPath: /etc/keelson/s3, readOnly: true}
    {{- end }}
  volumes:
  - {name: tmp, emptyDir: {}}
  {{- if not $backup.s3.url }}
  - name: backups
    persistentVolumeClaim: {claimName: {{ $claim | quote }}}
  {{- end }}
  {{- if .Values.tls.clientSecretName }}
  - name: client-tls
    secret: {secretName: {{ $backup.tlsSecretName | default .Values.tls.clientSecretName | quote }}}
  {{- end }}
  {{- if $hasS3Ca }}
  - name: s3-ca
    {{- with $backup.s3.caSecretName }}
    secret:
      secretName: {{ . | quote }}
    {{- else }}
    configMap:
      name: {{ $backup.s3.caConfigMapName | quote }}
    {{- end }}
      items: [{key: {{ $backup.s3.caKey | default "ca.crt" | quote }}, path: ca.crt}]
  {{- end }}
{{- end }}
{{- end }}
