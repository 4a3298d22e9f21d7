#!/usr/bin/env bash
# Installs the last commit as a user would, outside the checkout, and checks that it works.
#
#   scripts/tests/try-install.sh [binary] [deb] [crates]      default: all three
#
#   binary   `cargo install --locked --git file://...` gives a keelson that serves etcdctl.
#   deb      The Debian package of that binary installs, the unit's command serves etcdctl as the package's user, and the data survives
#            a reinstall and a purge. The backup units are off, and their commands store backups. It passes scripts/checks/package-docs.sh.
#            Needs root on Debian. systemd itself does not run.
#   crates   One new crate runs the example of keelson-engine's README against the .crate file, another against the git URL.
#
# Servers run in a private network namespace, and the package goes into a throwaway overlay of this machine's root.
# env: BINARY is used instead of `cargo install`, and PACKAGE instead of packaging it. OLD_PACKAGE, that of an earlier release, is
#      installed first and then upgraded. PEERS (default ~/.cache/keelson-peers) has bin/etcdctl; TMPDIR.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../lib.sh"

expect() { [ "$2" = "$3" ] || { echo "$1: got '$2', expected '$3'" >&2; exit 1; }; }

# serve COMMAND...: starts a server on the default port, and waits until etcdctl gets a response.
serve() {
  "$@" >>"$WORK/server.log" 2>&1 &
  server=$!
  await "$server" etcdctl_at 2379 endpoint health || { cat "$WORK/server.log" >&2; exit 1; }
}

write_key() { expect put "$(etcdctl_at 2379 put greeting hello)" OK; }
read_key() { expect get "$(etcdctl_at 2379 get greeting --print-value-only)" hello; }

# isolated FUNCTION: runs it in namespaces of its own. Its mounts and processes end with it.
isolated() {
  local as_root=()
  [ "$(id -u)" = 0 ] || as_root=(--map-root-user)
  export -f try_binary try_package try_backup_timer expect serve write_key read_key await etcdctl_at stop_processes
  WORK=$WORK BINARY=${BINARY:-} PACKAGE=${PACKAGE:-} OLD_PACKAGE=${OLD_PACKAGE:-} \
    unshare "${as_root[@]}" --mount --net --pid --fork --kill-child --mount-proc bash -euo pipefail -c "ip link set lo up; $1"
}

try_binary() {
  cd "$WORK"
  serve "$BINARY"
  write_key
  read_key
  stop_processes TERM "$server"
}

try_package() {
  local root=$WORK/layers/root command user group directory
  mkdir "$WORK/layers"
  mount -t tmpfs layers "$WORK/layers"
  mkdir "$WORK"/layers/{upper,work,root}
  mount -t overlay root -o "lowerdir=/,upperdir=$WORK/layers/upper,workdir=$WORK/layers/work" "$root"
  mount -t proc proc "$root/proc"
  mount --bind /dev "$root/dev"
  # An empty /run keeps the package's scripts away from this machine's systemd.
  mount -t tmpfs run "$root/run"
  cp "$PACKAGE" "$root/run/keelson.deb"
  cp "${OLD_PACKAGE:-$PACKAGE}" "$root/run/first.deb"
  inside() { env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot "$root" "$@"; }
  unit() { sed -n "s/^$1=//p" "$root/lib/systemd/system/${2:-keelson}.service"; } # KEY [SERVICE]

  inside dpkg --install /run/first.deb
  read -ra command <<<"$(unit ExecStart)"
  user=$(unit User) group=$(unit Group) directory=$(unit WorkingDirectory)
  command=(env -i "$(type -P chroot)" "$root" /usr/bin/setpriv --reuid "$user" --regid "$group" --init-groups --no-new-privs
    /usr/bin/env --chdir "$directory" "${command[@]}")
  serve "${command[@]}"
  write_key
  expect "data directory" "$(inside stat -c '%U %a' "$directory")" "$user 700"
  expect "owner of the data" "$(inside stat -c %U "$directory/IDENTITY")" "$user"
  stop_processes TERM "$server"

  echo '# edited' >>"$root/etc/keelson/keelson.yaml"
  # Like `apt upgrade`, these options install only a higher version.
  inside dpkg --install ${OLD_PACKAGE:+--refuse-downgrade --skip-same-version} /run/keelson.deb
  dpkg-deb --fsys-tarfile "$PACKAGE" | tar -xO ./usr/bin/keelson | cmp - "$root/usr/bin/keelson"
  expect "configuration after an upgrade" "$(tail -1 "$root/etc/keelson/keelson.yaml")" '# edited'
  if [ -x "$root/usr/bin/systemd-analyze" ]; then
    expect "systemd-analyze verify" \
      "$(inside systemd-analyze verify --recursive-errors=no /lib/systemd/system/keelson{.service,-backup{.service,.timer,-follow.service}} 2>&1)" ''
  else
    echo "systemd-analyze is not installed: the units were not verified" >&2
  fi
  serve "${command[@]}"
  read_key
  try_backup_timer
  stop_processes TERM "$server"
  inside dpkg --purge keelson
  expect "files after a purge" "$(inside find /etc/systemd -name 'keelson*')" ''
  inside dpkg --install /run/keelson.deb
  serve "${command[@]}"
  read_key
  stop_processes TERM "$server"
}

# Part of try_package, while the member runs. It leaves the timer enabled.
try_backup_timer() {
  local settings backup
  settings=$(unit EnvironmentFile keelson-backup)
  # command_of UNIT [WRAPPER]: the shell reads these variables, and expands them, as systemd does.
  command_of() {
    echo "set -a; . $(unit EnvironmentFile "$1"); exec ${2:-} setpriv --reuid $(unit User "$1") --regid $(unit Group "$1") --init-groups \
      $(unit ExecStart "$1" | sed 's/[$]{[A-Z_]*}/"&"/g')"
  }
  backup=$(command_of keelson-backup)
  expect "enabled units" "$(inside find /etc/systemd /lib/systemd -type l -name 'keelson*')" ''
  expect "backup settings" "$(inside stat -c '%U %a' "$settings")" 'root 600'
  expect "a backup without a location" "$(inside sh -c "$backup" 2>&1 | grep -om1 -e --to)" --to

  inside install -d -o keelson '/srv/keelson backups'
  inside sed -i 's,^BACKUP_TO=,&"/srv/keelson backups",' "$settings"
  inside dpkg --install /run/keelson.deb
  inside sh -c "$backup"
  expect "the follower" "$(inside sh -c "$(command_of keelson-backup-follow 'timeout 10')" 2>&1 | grep -om1 copied)" copied
  inside keelson backup --to '/srv/keelson backups' --check
  inside mkdir -p /etc/systemd/system/timers.target.wants
  inside ln -s /lib/systemd/system/keelson-backup.timer /etc/systemd/system/timers.target.wants
}

# try_crate NAME DEPENDENCY: a new crate with that line in its manifest runs the README's example.
try_crate() {
  local crate=$WORK/uses-$1
  cargo new --quiet --vcs none "$crate"
  echo "$2" >>"$crate/Cargo.toml"
  # shellcheck disable=SC2016 # Markdown's backticks
  sed -n '/^```rust/,/^```$/{/^```/!p}' "$WORK"/keelson-engine-*/README.md >"$crate/src/main.rs"
  (cd "$crate" && cargo run --quiet)
  [ -s "$crate/greetings/CURRENT" ]
}

[ $# -gt 0 ] || set -- binary deb crates
for part; do
  case $part in
  binary | deb) need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"; need "install util-linux and iproute2" unshare ip ;;
  crates) ;;
  *) usage ;;
  esac
  [[ $part != deb || $(id -u) = 0 ]] || reject "deb needs root; the other parts are: binary crates"
done
if [ -n "${BINARY:-}" ]; then
  BINARY=$(realpath -m "$BINARY")
  need "BINARY must be a keelson binary" "$BINARY"
fi
for name in PACKAGE OLD_PACKAGE; do
  [ -n "${!name:-}" ] || continue
  [ "$(dpkg-deb --field "${!name}" Package)" = keelson ] || reject "$name must be a Debian package of keelson"
  declare "$name=$(realpath "${!name}")"
done
WORK=$(mktemp -d -t keelson-install.XXXXXX)
trap 'rm -rf "$WORK"' EXIT
cd "$WORK"
export CARGO_TARGET_DIR=$WORK/target
git clone --quiet "$ROOT" clone
url=file://$WORK/clone

if [[ -z ${BINARY:-} && (" $* " = *" binary "* || (" $* " = *" deb "* && -z ${PACKAGE:-})) ]]; then
  step cargo install --locked --features pprof --git "$url" --root "$WORK/installed" server
  BINARY=$WORK/installed/bin/keelson
  echo "installed $(($(stat -c %s "$BINARY") / 1000000)) MB"
  [[ $(readelf -S "$BINARY") != *.debug_info* ]] || { echo "the installed binary has debug info" >&2; exit 1; }
fi
for part; do
  case $part in
  binary) step isolated try_binary ;;
  deb)
    [ -n "${PACKAGE:-}" ] || PACKAGE=$(step clone/scripts/release/deb.sh "$BINARY" "$WORK")
    step "$ROOT/scripts/checks/package-docs.sh" "$PACKAGE"
    step isolated try_package
    ;;
  crates)
    step cargo package --quiet --locked --no-verify --manifest-path clone/Cargo.toml -p keelson-engine -p keelson-proto -p keelson-tls -p keelson-client
    tar -xzf target/package/keelson-engine-*.crate
    step try_crate file "keelson-engine = { path = \"$WORK/keelson-engine-$(workspace_version)\" }"
    step try_crate git "keelson-engine = { git = \"$url\" }"
    ;;
  esac
done
echo "ok: $*"
