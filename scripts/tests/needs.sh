# shellcheck shell=bash
# How `run` finds and gets what a test needs. A need that has no case here is a command in PATH.

# Whether the binaries in BIN are to be used as they are. Otherwise cargo updates them once.
BUILT=$PREBUILT$NO_BUILD
export MOTO=${MOTO:-$PEERS/moto}
PLAYWRIGHT=$PEERS/playwright
if [ -x "$PLAYWRIGHT/bin/playwright" ]; then export PYTHON=${PYTHON:-$PLAYWRIGHT/bin/python}; fi

# is_shipped NEED: whether it comes from the files of scripts/release.sh.
is_shipped() { [[ -n $SHIPPED && $1 == @(keelson|keelson-operator|static-binaries|release-files) ]]; }

# Verifies the release files, and unpacks this version's binaries into BIN.
unpack_shipped() {
  local name
  [ -f "$SHIPPED/SHA256SUMS" ] || { echo "$SHIPPED has no release files: run the test \`release\` first" >&2; return 1; }
  (cd "$SHIPPED" && sha256sum --check --quiet SHA256SUMS) || return
  for name in keelson keelson-operator; do
    gzip -dc "$SHIPPED/$name-$TESTED_VERSION-linux-$(release_architecture).gz" >"$BIN/$name" || return
  done
  chmod 755 "$SERVER" "$OPERATOR"
}

has() {
  if is_shipped "$1"; then [ -x "$SERVER" ]; return; fi
  case $1 in
  release-files) [ -f "$RELEASE_FILES/SHA256SUMS" ] ;;
  keelson* | simtest) [[ -n $BUILT && -x $BIN/$1 ]] ;;
  etcd) [[ -x $PEERS/bin/etcd && -x $PEERS/bin/etcdctl && -x $PEERS/bin/etcdutl ]] ;;
  etcd-suite) has etcd && [ -x "$PEERS/etcd/common.test" ] ;;
  old-etcd) [[ -x $PEERS/bin/etcd-3.4 && -x $PEERS/bin/etcdctl-3.4 && -x $PEERS/bin/etcd-3.5 && -x $PEERS/bin/etcd-3.6 ]] ;;
  # These are variables, so the reason for a skip names what to set.
  ETCD_OPERATOR) [[ -f ${ETCD_OPERATOR:-} && -x $ETCD_OPERATOR ]] ;;
  ETCD_OPERATOR_CRD) [ -f "${ETCD_OPERATOR_CRD:-}" ] ;;
  kubernetes) [[ -x $PEERS/bin/kube-apiserver && -x $PEERS/bin/kube-controller-manager && -x $PEERS/bin/kube-scheduler && -x $PEERS/bin/kubectl ]] ;;
  kubeadm | kwok | helm) [ -x "$PEERS/bin/$1" ] ;;
  cgroup-v1) [ -w /sys/fs/cgroup/pids/tasks ] ;;
  cni-plugins) [ -x "${CNI_PATH:-/usr/lib/cni}/ptp" ] ;;
  root) [ "$EUID" = 0 ] ;;
  mount-namespace) if has root; then unshare --mount true; else unshare --map-root-user --mount true; fi ;;
  # The test itself compiles or installs something.
  build) [ -z "$NO_BUILD" ] ;;
  last-release) [ -n "${OLD:-}" ] || { has build && has cargo; } ;;
  static-binaries) [[ -x $(static_directory)/keelson && -x $(static_directory)/keelson-operator ]] ;;
  myhostname) getent -s myhostname hosts localhost ;;
  memory-cgroup) [[ -n ${CGROUP:-} || -w /sys/fs/cgroup/memory ]] ;;
  aarch64-*) [ -d "$(rustc --print target-libdir --target "$1")" ] ;;
  nightly) rustup toolchain list | grep ^nightly ;;
  playwright) "${PYTHON:-python3}" -c 'import playwright' ;;
  moto) [ -x "$MOTO/bin/moto_server" ] ;;
  pyyaml) python3 -c 'import yaml' ;;
  chromium) type -P "${CHROMIUM:-chromium}" ;;
  prometheus) type -P "${PROMETHEUS:-prometheus}" ;;
  weed) type -P "${WEED:-weed}" ;;
  *) type -P "$1" ;;
  esac >/dev/null 2>&1
}

can_get() {
  if is_shipped "$1"; then return; fi
  has build || return
  case $1 in
  keelson* | simtest) [ -z "$PREBUILT" ] && has cargo ;;
  etcd | etcd-suite | kubernetes | kubeadm | kwok | helm) has go ;;
  old-etcd) has go && { [ -n "${ETCD_3_4:-}" ] || apt-cache show etcd-server 2>/dev/null | grep '^Version: 3\.4\.' >/dev/null; } ;;
  kubelet | kube-proxy) has go ;;
  playwright | moto) has python3 ;;
  promtool | etcdctl) has apt-get ;;
  gungraun-runner) has cargo ;;
  *) false ;;
  esac
}

get() {
  if is_shipped "$1"; then unpack_shipped; return; fi
  case $1 in
  keelson* | simtest) step cargo build --locked --release --workspace && BUILT=1 ;;
  etcd | etcd-suite) step scripts/peers/etcd.sh ;;
  old-etcd) step scripts/peers/old-etcd.sh ;;
  kubernetes) step scripts/peers/kube.sh ;;
  kubeadm | kubelet | kube-proxy) TARGETS=$1 step scripts/peers/kube.sh ;;
  # kwok is built against the modules that kube.sh resolves.
  kwok) { [ -n "$(compgen -G "$PEERS/kube/mod-*")" ] || get kubernetes; } && step scripts/peers/kwok.sh ;;
  helm) step scripts/peers/helm.sh ;;
  playwright) python3 -m venv "$PLAYWRIGHT" && step "$PLAYWRIGHT/bin/pip" install --quiet playwright && export PYTHON=$PLAYWRIGHT/bin/python ;;
  moto) python3 -m venv "$MOTO" && step "$MOTO/bin/pip" install --quiet 'moto[ec2,autoscaling]==5.2.7' flask flask-cors ;;
  promtool | etcdctl) step scripts/checks/tools.sh "$1" ;;
  # The runner's version must equal the library's.
  gungraun-runner) step cargo install --locked --debug --root "$PEERS" "$1@$(cargo pkgid gungraun | sed 's/.*@//')" ;;
  esac >&2 && has "$1"
}
