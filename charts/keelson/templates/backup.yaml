{{- if (.Values.backup).enabled }}
{{- $backup := .Values.backup }}
{{- include "keelson.check-s3" . }}
{{- $hasS3Ca := or $backup.s3.caSecretName $backup.s3.caConfigMapName }}
{{- if and $backup.keepFor (regexMatch "^v?0\\.1\\.[012]($|[-+])" (toString .Values.image.tag)) }}
{{- fail (printf "backup.keepFor needs an image newer than %v. Set a newer image.tag, or use backup.keep." .Values.image.tag) }}
{{- end }}
{{- if and (not (regexMatch "^([0-9]+[hd])?$" ($backup.keepFor | default ""))) (regexMatch "^v?0\\.1\\.3($|[-+])" (toString .Values.image.tag)) }}
{{- fail (printf "backup.keepFor=%s needs an image newer than %v. Set a newer image.tag, or give the time in days, such as 30d." $backup.keepFor .Values.image.tag) }}
{{- end }}
{{- /* The name of a CronJob has at most 52 characters. */}}
{{- $name := printf "%s-backup" (include "keelson.name" . | trunc 45 | trimSuffix "-") }}
{{- /* Values written for the former default of 15 minutes must retain backups for as long. */}}
{{- $keep := int $backup.keep }}
{{- if not $backup.schedule }}
{{- $keep = div (mul $keep 15 | add 3) 4 | min 4294967295 }}
{{- end }}
{{- $to := printf "--to=%s" ($backup.s3.url | default (printf "/backups/%s" $backup.volume.directory)) }}
{{- $claim := $backup.volume.existingClaim | default $name }}
{{- $live := lookup "batch/v1" "CronJob" .Release.Namespace $name }}
{{- if ($live.status).lastSuccessfulTime }}
  {{- $pod := $live.spec.jobTemplate.spec.template.spec }}
  {{- $args := (first $pod.containers).args }}
  {{- $isSameVolume := or $backup.s3.url (contains (printf "\"claimName\":%q" $claim) (toJson $pod.volumes)) }}
  {{- $encrypts := or (not (empty ($backup.encryption).recipients)) (contains "--recipient" (toJson $backup.args)) }}
  {{- if and $isSameVolume (has $to $args) (ne $encrypts (contains "--recipient" (toJson $args))) }}
    {{- fail "plain and encrypted backups cannot share a location. Also set a new backup.volume.directory, or a new prefix in backup.s3.url." }}
  {{- end }}
{{- end }}
{{- $endpoints := list }}
{{- range include "keelson.pods" . | splitList " " }}
{{- $endpoints = append $endpoints (printf "%s://%s.%s:2379" (include "keelson.client-scheme" $) . (include "keelson.domain" $)) }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "keelson.backup-labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | default "*/4 * * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.activeDeadlineSeconds }}
      template:
        metadata:
          labels: {{- merge (include "keelson.backup-labels" . | fromYaml) ($backup.podLabels | default dict) | toYaml | nindent 12 }}
          {{- with $backup.podAnnotations }}
          annotations: {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          {{- include "keelson.pod" . | nindent 10 }}
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ . | quote }}
          {{- end }}
          containers:
          - name: backup
            {{- include "keelson.container" . | nindent 12 }}
            args:
            - backup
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
            {{- with $backup.args }}{{ toYaml . | nindent 12 }}{{- end }}
            {{- with concat (include "keelson.s3-env" $backup | fromYamlArray) ($backup.env | default list) }}
            env: {{- toYaml . | nindent 12 }}
            {{- end }}
            {{- with $backup.s3.secretName }}
            envFrom:
            - secretRef: {name: {{ . | quote }}}
            {{- end }}
            {{- with $backup.resources }}
            resources: {{- toYaml . | nindent 14 }}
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
{{- if not (or $backup.s3.url $backup.volume.existingClaim) }}
{{- with lookup "v1" "PersistentVolumeClaim" .Release.Namespace $name }}
  {{- if and $backup.volume.className .spec.storageClassName (ne $backup.volume.className .spec.storageClassName) }}
    {{- fail (printf "the claim %s cannot change its class. Create another claim, and set backup.volume.existingClaim." $name) }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "keelson.backup-labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD would prune the claim once backups are turned off or go to S3, in spite of Helm's annotation.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.volume.className }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources: {requests: {storage: {{ $backup.volume.size }}}}
{{- end }}
{{- end }}
