# shellcheck shell=bash
# The system tests: name, needs and purpose. `run` documents `define`, `arguments`, `quick`, `long` and `partial`, and needs.sh resolves the needs.
# The usual arguments are sized so that a release can run every test whole on two cores. `long` has the weekly workflow's.

member='keelson curl jq'
loaded="$member keelson-load"
kube="$member openssl etcd kubernetes"
containers="$kube root ip setpriv pyyaml"
nodes="$kube root ip nft gcc cgroup-v1 containerd runc cni-plugins kubelet kube-proxy coredns"
# seeds COUNT: a half-open range.
seeds() { echo "$FIRST_SEED..$((FIRST_SEED + $1))"; }

# First, since other tests need its files.
# shellcheck disable=SC2016 # the inner shell expands it
define release 'build cargo jq dpkg-deb dpkg-shlibdeps readelf' 'The files that ship are built, and their images start' \
  bash -c 'cargo fetch --locked && scripts/release.sh --out "$0" ${RELEASE_PROFILE:+--profile "$RELEASE_PROFILE"}' "$RELEASE_FILES"
define release-files 'release-files etcd helm jq root ip dpkg-deb' 'Those files have the same binaries, the charts lint, and the package installs'
arguments "$RELEASE_FILES"

define backup/follow "$loaded etcd" 'A follower under load and compactions loses at most 5 s when all is killed'
arguments --seconds 120 --backup-interval 50s
quick --seconds 20 --rate 200
long --seconds 600
define backup/follow-s3 "$loaded etcd weed age-keygen" 'The same with two replica sets, encryption, and S3 that has an outage' \
  scripts/tests/backup/follow.sh --s3 --encrypt --sets --outage
arguments --seconds 120 --rate 1000 --backup-interval 50s
long --seconds 600
define backup/life 'build cargo' "A backup location's life against a model, from 20 seeds" \
  env TEST_SEEDS="$(seeds 20)" cargo test-all --test=api backup_life
define backup/manual "$member etcd age-keygen" 'The examples of backup.md, and the recovery from a lost quorum in cluster.md'
define backup/many "$member" '2,000 backups with and without compaction, within 1,024 descriptors'

# define_client NAME NEEDS
define_client() {
  define "clients/$1" "$member openssl etcd $2" "The $1 client, with authentication" \
    scripts/tests/clients/run.sh --bin "$SERVER" ${PORT:+--port "$PORT"} "$1"
}
define_client etcdctl ''
define_client go 'build go'
define_client java 'build mvn'
define_client patroni 'build python3'
define_client python 'build python3'
define_client rust 'build cargo protoc'

define compat/backup "$loaded etcd" "etcd restores Keelson's snapshot, and the reverse"
quick --keys 2000
define compat/differential 'build cargo etcd' 'etcd and Keelson respond alike to random requests'
arguments --seeds "$(seeds 20)"
long --seeds "$(seeds 100)"
define compat/etcdctl "$member etcd" 'etcdctl prints the same for etcd and Keelson'
quick
define compat/managers "$member etcd old-etcd cargo readelf" "Steps of etcd's managers: etcd put back, a rolling swap, kOps' restore and Kubespray's archive"
define compat/migrate "$loaded etcd" 'Live migration from etcd, and back' env LOAD="$BIN" scripts/tests/compat/migrate.sh
quick --keys 2000 --rate 200
define compat/mirror-rate "$loaded etcd python3" 'Revisions a second that the mirror copies across a round trip of 20 ms'
define compat/move-in "$member etcd" "Import of a stopped, a killed and a restored etcd's directory"
define compat/old-etcd "$member etcd old-etcd" 'Migration from etcd 3.4 to 3.7, and restores that mix their tools'
define compat/recipes 'build cargo etcd' "etcd passes Keelson's tests of locks and elections" \
  env ETCD="$PEERS/bin/etcd" cargo test --workspace --test api recipes::etcd_too -- --ignored
define compat/round-trip "$member etcd old-etcd python3" 'Migration and mirror under writes, expiry, compaction and member faults, from six seeds'
arguments "$FIRST_SEED"
define compat/s3 "$member etcd weed" 'Backup and restore on a real S3 server'
define compat/snapshot-shapes "$member etcd" 'etcd restores, compacts and deletes in snapshots of unusual shapes'
quick puts:370 users:3:2100

suite='keelson etcd-suite go root ip'
define etcd/suite "$suite" "etcd's black-box suite; exactly the tests that compatibility.md lists fail" scripts/tests/etcd-suite.sh --all "$SERVER"
define etcd/groups "$suite" 'Its KV, Txn, Watch and Lease tests on three raft groups' scripts/tests/etcd-suite.sh --groups 3 "$SERVER"
define etcd/sets "$suite setpriv" 'The same on two replica sets' scripts/tests/etcd-suite.sh --sets 2 "$SERVER"
define etcd/e2e "$suite build" "etcd's end-to-end tests; likewise" scripts/tests/etcd-e2e.sh "$SERVER"

define faults/cluster-rounds "$member simtest etcd root ip" 'Three members are partitioned, killed, paused or replaced'
arguments --runs 2 --seed "$FIRST_SEED"
long --runs 5 --seed "$FIRST_SEED"
define faults/crash-images 'build cargo' 'The engine after power loss at every point'
arguments 3000
long 10000
define faults/damages 'build cargo' 'The engine with corrupt files'
arguments 400000 $(((FIRST_SEED - 1) * 10000000 + 1))
long 10000000 $(((FIRST_SEED - 1) * 10000000 + 1))
define faults/full-disk "$loaded etcd root" 'A member survives a full disk'
define faults/fuzz 'build cargo-fuzz nightly' 'The parsers under cargo-fuzz'
arguments 30
long 600
define faults/kill-rounds 'keelson keelson-life' 'kill -9 of a real process under load'
arguments 30 --seed "$FIRST_SEED"
long 100 --seed "$FIRST_SEED"
quick 5 --round-ms 200..800 --seed "$FIRST_SEED"
define faults/lives 'keelson keelson-life etcd last-release root unshare' "Clusters live through the manual's procedures and faults"
arguments "$FIRST_SEED" 8
long "$FIRST_SEED" 20
quick "$FIRST_SEED" 2 --steps 5
# This seed founds three members with groups, TLS and authentication, and has a pause, a kill, a full disk and a corrupt file.
# Pick another if a change to the plan makes it need OLD or etcd.
define faults/one-life 'keelson keelson-life etcdctl mount-namespace' 'One fixed life with each procedure once; needs no other server' \
  env OLD=none scripts/tests/faults/lives.sh 211 1 --steps 9
quick
define faults/planted 'build cargo' 'Simulations catch the planted bugs'
arguments --from "$FIRST_SEED"
define faults/properties 'build cargo' 'The property tests, from other seeds than the fixed one'
arguments $((FIRST_SEED + 1)) 3
long $((FIRST_SEED + 1)) 30
define faults/resumed-copy 'build cargo' 'A resumed copy of 600,000 keys takes at most twenty times as long as one of 60,000' \
  cargo test --workspace --test store a_resumed_copy_of_ten_times_the_keys_takes_at_most_twenty_times_as_long -- --ignored --nocapture
define faults/watch-limits 'build cargo' 'A million watches reach the limits of a stream and a connection' \
  cargo test --workspace --test api watches_are_limited_per_stream_and_per_connection -- --ignored
define faults/worlds 'build cargo' 'Simulations of each topology, and of repair, noise and compression' \
  env -u SIMTEST scripts/tests/faults/worlds.sh
arguments --planted-build "$(seeds 8)"
long "$(seeds 20)"

define groups/absent-member "$loaded" 'Disk usage stays flat while a member of three raft groups is down, and it returns'
define groups/integration 'build cargo' "The server's integration tests on three raft groups" scripts/tests/integration.sh groups
large_transaction=(cargo test --workspace --test api a_prefix_of_100_000_keys_is_read_and_checked -- --ignored)
define groups/large-transaction 'build cargo' 'A serializable transaction reads 100,000 keys, on one raft group and on three' "${large_transaction[@]}"
define groups/ranges "$loaded" 'Ranges split, merge and even out under load, and then stay put'

for kind in ext4 xfs btrfs; do
  define "hosts/$kind" "$loaded keelson-life root mkfs.$kind" "Power cuts and a full disk on $kind" scripts/tests/hosts/file-system.sh "$kind"
done
define hosts/arm64 'build cargo jq aarch64-unknown-linux-gnu' 'The binaries type-check for aarch64 Linux' \
  scripts/tests/hosts/cross-check.sh aarch64-unknown-linux-gnu
partial 'type check only'
define hosts/macos 'build cargo jq aarch64-apple-darwin' 'The same for macOS' scripts/tests/hosts/cross-check.sh aarch64-apple-darwin
partial 'type check only'
define hosts/memory-limit "$loaded root memory-cgroup" 'A member limited to 512 MiB survives bursts of large puts'
define hosts/name-lookups 'static-binaries myhostname root ip curl jq readelf' "The released binaries survive the host's NSS modules"
define hosts/three-with-tls "$member etcdctl openssl" "cluster.md's example of three hosts with TLS, on loopback addresses"

define instructions 'build cargo jq valgrind gungraun-runner' 'The hot paths stay within 2 % of their recorded instruction counts' \
  scripts/instructions.sh

define kube/alerts promtool "The charts' alerts under promtool"
define kube/blackout "$kube" 'Kubernetes on three members that are all killed'
define kube/chart-placement "$containers helm" 'The chart spreads each replica set over nodes and zones'
define kube/chart-scenarios "$nodes helm last-release" 'The procedures of helm.md as written, on real kubelets'
define kube/chart-upgrades "$containers helm" 'Upgrades of the chart keep the quorum'
define kube/charts helm 'The charts lint, and render as in charts/golden'
define kube/check "$kube kwok go" 'Kubernetes on a member that is killed'
define kube/etcd-operator "$nodes buildah cargo readelf ETCD_OPERATOR ETCD_OPERATOR_CRD" \
  "etcd's own operator, whose binary and CRD those variables name, creates, scales and switches a cluster on real kubelets"
define kube/kubeadm "$containers kubeadm" "kubeadm's manifests and runbooks, as local processes"
define kube/lost-set "$kube" 'Recovery from a lost replica set under kube-apiserver, with TLS and authentication'
define kube/lost-site "$kube python3" 'The loss of a site under kube-apiserver, and the promotion of a standby 60 ms away'
define kube/migrate "$kube kwok go" 'Migration of a running Kubernetes cluster from etcd'
define kube/quorum-alert "$member prometheus" 'Prometheus fires the quorum alert when two of three members are killed'
define kube/quota "$kube kwok go" 'Leader election survives a store at its quota, and a cleanup clears the alarm'
define kube/ranges "$kube" 'No request fails and no watch restarts while ranges split, move and merge'
define kube/restore "$kube" "A restore without flags leaves the cache of a running kube-apiserver equal to the store"
define kube/rolling "$kube kwok go" 'Certificates and members are replaced under Kubernetes'
define kube/rounds "$kube kwok go" 'Kubernetes on three members whose leader is killed every 20 s'
arguments --minutes 5
long --minutes 20
define kube/sets "$kube" 'A cluster grows to two replica sets, loses its leader in a move, and shrinks back'
define kube/undo "$kube" 'A deleted or reinstalled namespace is restored from history and from a backup, under running controllers'

define operator/e2e "$kube keelson-operator kwok go helm python3" 'The node operator on a real control plane'
define operator/ec2 "$member openssl kubernetes keelson-operator moto root ip" "The node operator's EC2 provider against moto, without a network"
define operator/faults 'build cargo' 'Migrations with API errors and crashes of the operator, from 100 seeds' \
  env TEST_SEEDS="$(seeds 100)" cargo test-all --test=integration whatever_fails
define operator/fleets 'build cargo' 'The node operator in seeded fleets, for two simulated weeks each'
arguments 100 "$FIRST_SEED"
long 200 "$FIRST_SEED"
define operator/restore "$kube keelson-operator" 'A running node operator follows a cluster that is restored from a backup'
define sets/endpoint "$member simtest" 'The checked workload on nine members in three replica sets, while ranges move'
arguments --seed "$FIRST_SEED"
quick --operations 2000 --seed "$FIRST_SEED"
define sets/integration 'build cargo' "The server's API tests on two replica sets" scripts/tests/integration.sh sets
define sets/large-transaction 'build cargo' 'A serializable transaction reads 100,000 keys of two replica sets' \
  env TEST_TOPOLOGY=sets "${large_transaction[@]}"
define sets/recordings 'build cargo' 'All recordings of keys, leases and watches on two replica sets, while ranges move' \
  cargo test --workspace --test differential replica_sets_respond_as_etcd_did_in_all_recordings -- --ignored
define doctor/findings 'build cargo last-release etcd root faketime ip nft openssl python3 strace' \
  'keelson doctor reports each fault on real members until it is repaired, and nothing in a healthy cluster' \
  env -u SERVER scripts/tests/doctor/findings.sh
define status-page/check "$loaded chromium playwright" 'top, du and the status page find planted offenders; charts, markup in keys and login'
define try-install 'build cargo etcd root ip dpkg-deb' 'cargo install and a Debian package of its binary, outside the checkout'
arguments binary deb
define try-crates 'build cargo' 'The packaged engine, outside the checkout' scripts/tests/try-install.sh crates
define upgrade/roll "$member last-release" 'Rolling upgrade and rollback under load' env NEW="$SERVER" scripts/tests/upgrade/roll.sh
define upgrade/stop-all "$member build cargo" 'An upgrade from an older release, with all members stopped' env -u OLD NEW="$SERVER" scripts/tests/upgrade/stop-all.sh
