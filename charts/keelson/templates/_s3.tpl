{{- /* The values in backup.s3, which `keelson backup` takes as environment variables. */}}

{{- define "keelson.check-s3" }}
{{- $s3 := .Values.backup.s3 }}
{{- range $name, $value := $s3 }}
  {{- if and $value (not $s3.url) }}{{ fail (printf "backup.s3.%s is set, but backup.s3.url is not" $name) }}{{ end }}
{{- end }}
{{- if gt (list $s3.caSecretName $s3.caConfigMapName $s3.insecureSkipVerify | compact | len) 1 }}
  {{- fail "set only one of caSecretName, caConfigMapName and insecureSkipVerify in backup.s3" }}
{{- end }}
{{- if and $s3.caKey (not (or $s3.caSecretName $s3.caConfigMapName)) }}
  {{- fail "backup.s3.caKey needs backup.s3.caSecretName or backup.s3.caConfigMapName" }}
{{- end }}
{{- end }}

{{- /* Takes the value `backup`. */}}
{{- define "keelson.s3-env" }}
{{- range $name, $value := dict
  "AWS_ENDPOINT_URL" .s3.endpoint
  "AWS_REGION" .s3.region
  "AWS_S3_ADDRESSING_STYLE" .s3.addressingStyle
  "AWS_REQUEST_CHECKSUM_CALCULATION" .s3.checksums
  "AWS_CA_BUNDLE" (and (or .s3.caSecretName .s3.caConfigMapName) "/etc/keelson/s3/ca.crt")
  "AWS_ALLOW_INVALID_CERTIFICATES" .s3.insecureSkipVerify }}
{{- if $value }}
{{- range $.env }}
  {{- if eq .name $name }}{{ fail (printf "remove %s from backup.env: backup.s3 sets it" $name) }}{{ end }}
{{- end }}
- {name: {{ $name }}, value: {{ $value | quote }}}
{{- end }}
{{- end }}
{{- end }}
