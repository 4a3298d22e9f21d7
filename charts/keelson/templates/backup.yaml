{{- if (.Values.backup).enabled }}
{{- $backup := .Values.backup }}
{{- include "keelson.check-s3" . }}
{{- /* The name of a CronJob has at most 52 characters. */}}
{{- $name := printf "%s-backup" (include "keelson.name" . | trunc 45 | trimSuffix "-") }}
{{- $to := printf "--to=%s" ($backup.s3.url | default (printf "/backups/%s" $backup.volume.directory)) }}
{{- $claim := $backup.volume.existingClaim | default $name }}
{{- $follows := not (or $backup.schedule (regexMatch "\"--(clean|allow-stale)\"" (toJson $backup.args))) }}
{{- $job := lookup "batch/v1" "CronJob" .Release.Namespace $name }}
{{- $follower := lookup "apps/v1" "Deployment" .Release.Namespace $name }}
{{- if or ($job.status).lastSuccessfulTime ($follower.status).availableReplicas }}
  {{- $pod := (($job.spec).jobTemplate | default $follower).spec.template.spec }}
  {{- $args := (first $pod.containers).args }}
  {{- $isSameVolume := or $backup.s3.url (contains (printf "\"claimName\":%q" $claim) (toJson $pod.volumes)) }}
  {{- $encrypts := or (not (empty ($backup.encryption).recipients)) (contains "--recipient" (toJson $backup.args)) }}
  {{- if and $isSameVolume (has $to $args) (ne $encrypts (contains "--recipient" (toJson $args))) }}
    {{- fail "plain and encrypted backups cannot share a location. Also set a new backup.volume.directory, or a new prefix in backup.s3.url." }}
  {{- end }}
{{- end }}
{{- $pod := include "keelson.backup-pod" (list . $follows $to $claim) | trim }}
{{- if $follows }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "keelson.backup-labels" . | nindent 4 }}
spec:
  replicas: 1
  # The volume can be attached to one node only.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "keelson.backup-selector" . | nindent 6 }}
  template: {{- $pod | nindent 4 }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "keelson.backup-labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "keelson.backup-selector" . | nindent 4 }}
  ports:
  - {name: metrics, port: 2383}
{{- end }}
{{- range $kind, $version := dict "ServiceMonitor" "monitoring.coreos.com/v1" "PodMonitoring" "monitoring.googleapis.com/v1" }}
{{- if get $.Values.monitoring (untitle $kind) }}
---
apiVersion: {{ $version }}
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "keelson.backup-labels" $ | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "keelson.backup-selector" $ | nindent 6 }}
  endpoints:
  - {port: metrics, interval: 30s}
{{- end }}
{{- end }}
{{- else }}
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
      template: {{- $pod | nindent 8 }}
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
