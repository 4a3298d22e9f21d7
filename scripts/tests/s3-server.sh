# shellcheck shell=bash
# A real S3 server for the tests: SeaweedFS, on loopback. env: WEED (default weed; conda-forge's package seaweedfs).

# start_s3 PORT: starts it in the current directory, on eight ports from PORT on, of which the seventh is its filer's. It has the bucket
# `backups`. Sets S3_PID, and the variables by which keelson uses it and nothing of the user's AWS settings.
start_s3() {
  local weed=${WEED:-weed}
  need "install SeaweedFS, or set WEED" "$weed"
  unset "${!AWS_@}"
  export HOME=$PWD NO_PROXY=127.0.0.1 AWS_ENDPOINT_URL=http://127.0.0.1:$1 AWS_METADATA_ENDPOINT=http://127.0.0.1:$1
  export AWS_ACCESS_KEY_ID=keelson AWS_SECRET_ACCESS_KEY=secret
  echo '{"identities": [{"name": "k", "credentials": [{"accessKey": "keelson", "secretKey": "secret"}], "actions": ["Admin"]}]}' >s3.json
  mkdir weed
  "$weed" server -dir weed -ip 127.0.0.1 -ip.bind 127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB 256 -volume.max 20 \
    -s3 -s3.config s3.json -s3.port "$1" -s3.port.grpc $(($1 + 1)) -s3.port.iceberg 0 -master.port $(($1 + 2)) \
    -master.port.grpc $(($1 + 3)) -volume.port $(($1 + 4)) -volume.port.grpc $(($1 + 5)) -filer.port $(($1 + 6)) \
    -filer.port.grpc $(($1 + 7)) >weed.log 2>&1 &
  S3_PID=$!
  await "$S3_PID" curl -fsm5 "$AWS_ENDPOINT_URL/healthz" || { tail weed.log; exit 1; }
  await "$S3_PID" curl -fsm5 -X POST "http://127.0.0.1:$(($1 + 6))/buckets/backups/"
}
