#!/usr/bin/env bash
# Copies a release archive of etcd, with Keelson in etcd's place, for installers such as Kubespray that unpack such an archive.
# It keeps etcdctl and etcdutl, and prints Kubespray's variables. See docs/operate/managers.md.
#
#   scripts/release/etcd-archive.sh etcd-vVERSION-linux-ARCHITECTURE.tar.gz KEELSON DIRECTORY
#
# KEELSON is a release's static binary for that architecture. The new archive has the same name, in DIRECTORY.
# Put that release's LICENSES.txt beside KEELSON. Otherwise licenses.sh collects them, which is right only for a binary that was built here.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ $# = 3 && $1 != -* ]] || usage
source=$1 keelson=$2 directory=$3
for file in "$source" "$keelson"; do [[ -f $file && -r $file ]] || reject "'$file' is not a readable file"; done
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

tar -xzf - -C "$work" --no-same-owner <"$source" || reject "'$source' is not a complete .tar.gz archive; download it again"
name=$(ls -A "$work")
[[ $name =~ ^etcd-v([0-9][0-9A-Za-z.-]*)-linux-[a-z0-9]+$ && ! -L $work/$name ]] ||
  reject "'$source' is not a release of etcd for Linux: it must have one directory, etcd-vVERSION-linux-ARCHITECTURE"
version=${BASH_REMATCH[1]}
for binary in etcd etcdctl etcdutl; do [ -f "$work/$name/$binary" ] || reject "'$source' has no $binary; use a release of etcd 3.5 or later"; done

# elf_header FILE: its magic number and its machine.
elf_header() { od -An -tx1 -N4 <"$1" && od -An -tx1 -j18 -N2 <"$1"; }
[ "$(elf_header "$keelson" 2>/dev/null)" = "$(elf_header "$work/$name/etcd")" ] ||
  reject "'$keelson' is not a binary for the architecture of $name; if it is a .gz file, decompress it"
grep -qaF 'Keelson Version: ' <"$keelson" || reject "'$keelson' is not Keelson"
# elf_field OFFSET BYTES: a number in Keelson's ELF header.
elf_field() { od -An --endian=little "-tu$2" "-j$1" "-N$2" <"$keelson"; }
# The table of sections ends the file.
(($(wc -c <"$keelson") >= $(elf_field 40 8) + $(elf_field 58 2) * $(elf_field 60 2))) || reject "'$keelson' is truncated; download it again"
install -m 755 -- "$keelson" "$work/$name/etcd"
# A binary for another architecture cannot be tried here.
if [ "$(elf_header "$keelson")" = "$(elf_header "$BASH")" ]; then
  reported=$("$work/$name/etcd" --version | sed -n 's/^etcd Version: //p') || reject "'$keelson' does not run on this machine; use a release's static binary"
  [ "$reported" = "$version" ] ||
    echo "warning: Keelson reports etcd $reported, so Kubespray restarts it at every run; use etcd's archive of that version" >&2
fi

mkdir -p -- "$directory"
archive=$directory/$name.tar.gz
[ ! "$archive" -ef "$source" ] || reject "'$archive' would replace etcd's archive; choose another directory"
"$ROOT/scripts/release/licenses.sh" keelson "$keelson" >"$work/licenses"
install -m 644 "$work/licenses" "$work/$name/LICENSES-keelson.txt"
tar -C "$work" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf - "$name" | gzip -n >"$work/archive"
checksum=$(sha256sum <"$work/archive" | cut -d' ' -f1)
mv -- "$work/archive" "$archive"
cat <<END
etcd_deployment_type: host
etcd_version: "$version"
etcd_download_url: URL/$name.tar.gz
etcd_binary_checksum: sha256:$checksum
etcd_extra_vars: {ETCD_IMPORT_ETCD_DATA: "true"}
END
