#!/usr/bin/env bash
# Makes the Debian package from a ready binary and the files in packaging/debian, and prints its path. Needs no root and builds nothing.
#
#   scripts/release/deb.sh BINARY OUTPUT_DIRECTORY
#
# The architecture is the binary's, amd64 or arm64. A dynamically linked binary must be for this machine, whose libraries the package then
# depends on. Needs dpkg-dev and binutils. The same inputs give the same bytes.
# The package's copyright file comes from licenses.sh: put a release's LICENSES.txt beside a binary that was not built here.
# env: MAINTAINER ("Name <address>", default: the last committer), SOURCE_DATE_EPOCH (default: the time of the last commit).
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ $# = 2 && $1 != -* ]] || usage
need "install dpkg-dev and binutils" dpkg-deb dpkg-shlibdeps readelf
[ -f "$1" ] || reject "$1 is not a file"
binary=$(realpath "$1") out=$(realpath -m "$2")
# Not resolved, since LICENSES.txt may be beside a link.
given=$(realpath -s "$1")
cd "$ROOT"
export LC_ALL=C TZ=UTC
umask 022

case $(readelf -h "$binary" 2>/dev/null | sed -n 's/^ *Machine: *//p') in
*X86-64) architecture=amd64 ;;
AArch64) architecture=arm64 ;;
*) reject "$binary is not a Linux binary for x86-64 or AArch64" ;;
esac
[ -n "${MAINTAINER:-}" ] || MAINTAINER=$(git log -1 --format='%cn <%ce>') || reject "not a git checkout: set MAINTAINER"
[ -n "${SOURCE_DATE_EPOCH:-}" ] || SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) || reject "not a git checkout: set SOURCE_DATE_EPOCH"
export SOURCE_DATE_EPOCH
[[ $MAINTAINER =~ ^[^[:cntrl:]\<\>]+\ \<[^[:space:]]+\>$ ]] || reject "MAINTAINER must have the form 'Name <address>'"
# In Debian a tilde sorts a prerelease before its release.
version=$(workspace_version | tr - '~')

work=$(mktemp -d -t keelson-deb.XXXXXX)
trap 'rm -rf "$work"' EXIT
tree=$work/debian/keelson
doc=$tree/usr/share/doc/keelson
install -D -m 755 "$binary" "$tree/usr/bin/keelson"
install -D -m 644 -t "$tree/lib/systemd/system" packaging/debian/keelson{.service,-backup.service,-backup.timer,-backup-follow.service}
install -D -m 600 packaging/debian/backup.env "$tree/etc/keelson/backup.env"
install -D -m 644 packaging/debian/keelson.yaml "$tree/etc/keelson/keelson.yaml"
scripts/release/manual.sh "$doc"
scripts/release/licenses.sh keelson "$given" >"$doc/copyright"
install -D -m 755 -t "$tree/DEBIAN" packaging/debian/{postinst,prerm,postrm}
printf 'keelson (%s) unstable; urgency=medium\n\n  * See NEWS.gz.\n\n -- %s  %s\n' \
  "$version" "$MAINTAINER" "$(date -R -d "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$doc/changelog.gz"

# The CAs are for backups to S3.
depends='adduser, ca-certificates'
if [[ $(readelf -d "$binary") = *NEEDED* ]]; then
  # dpkg-shlibdeps only runs in a source package.
  : >"$work/debian/control"
  libraries=$(cd "$work" && dpkg-shlibdeps -O debian/keelson/usr/bin/keelson)
  depends+=", ${libraries#shlibs:Depends=}"
fi
# From the sizes of the files, since du depends on the file system.
size_kib=$(find "$tree"/{etc,lib,usr} -type f -printf '%s\n' | awk '{sum += int(($1 + 1023) / 1024)} END {print sum}')
cat >"$tree/DEBIAN/control" <<END
Package: keelson
Version: $version
Architecture: $architecture
Maintainer: $MAINTAINER
Installed-Size: $size_kib
Depends: $depends
Suggests: etcd-client
Section: database
Priority: optional
Description: etcd-compatible metadata store for Kubernetes control planes
 Keelson is a replicated key-value store that serves etcd's v3 API. etcdctl,
 etcd's client libraries and kube-apiserver work with it unchanged.
END
# A static binary has glibc, whose source must stay available with the package (Debian Policy 7.8).
sed -n '/^Built-Using: /p' "$doc/copyright" >>"$tree/DEBIAN/control"
printf '/etc/keelson/%s\n' backup.env keelson.yaml >"$tree/DEBIAN/conffiles"
(cd "$tree" && find lib usr -type f | sort | xargs md5sum) >"$tree/DEBIAN/md5sums"

mkdir -p "$out"
package=$out/keelson_${version}_$architecture.deb
find "$tree" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
dpkg-deb --root-owner-group --build "$tree" "$package" >/dev/null
echo "$package"
