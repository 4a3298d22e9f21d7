#!/usr/bin/env bash
# Checks the files of scripts/release.sh as a user gets them. The images and the Debian package must contain the downloadable binaries, so
# that tests of those binaries hold for them too, and their licenses. Each chart must lint and equal its source, and the package must pass
# try-install.sh.
#
#   scripts/tests/release-files.sh [DIRECTORY, default target/release-files]
#
# Needs root on Debian. env: PEERS (default ~/.cache/keelson-peers) has bin/helm and bin/etcdctl; OLD_PACKAGE, as for try-install.sh.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ $# -le 1 && ${1:-} != -* ]] || usage
files=$(realpath -m "${1:-$ROOT/target/release-files}") version=$(workspace_version) architecture=$(release_architecture)
[ -f "$files/SHA256SUMS" ] || reject "$files has no release files: run scripts/release.sh"
need "scripts/peers/helm.sh builds it" "$PEERS/bin/helm"
suffix=''
[ "$architecture" = amd64 ] || suffix=-$architecture
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

(cd "$files" && step sha256sum --check SHA256SUMS)
for name in keelson keelson-operator; do
  gzip -dc "$files/$name-$version-linux-$architecture.gz" >"$work/$name"
  image=$files/$name-$version$suffix-image.tar chart=$files/$name-$version.tgz
  layer=$(tar -xOf "$image" ./manifest.json | jq -r '.[0].Layers[0]')
  tar -xOf "$image" "./$layer" | tar -xzO "./$name" | step cmp - "$work/$name"
  licenses=$files/$name-$version-linux-$architecture.LICENSES.txt
  step grep -qF "$(sha256sum <"$work/$name" | cut -d' ' -f1)" "$licenses"
  glibc=$(jq -er '.components[] | select(.name == "glibc") | .version' "$files/$name-$version$suffix.cdx.json")
  step grep -qxF "Built-Using: glibc (= $glibc)" "$licenses"
  # Panic messages name the standard library's crates that were linked.
  linked=$(grep -aoE '/rust/deps/[A-Za-z0-9_.+-]+/src/' "$work/$name" | cut -d/ -f4 | sort -u)
  for crate in $linked compiler_builtins; do step grep -qF "$crate" "$licenses"; done
  tar -xOf "$image" "./$layer" | tar -xzO ./LICENSES.txt | step cmp - "$licenses"

  step "$PEERS/bin/helm" lint "$chart"
  tar -C "$work" --one-top-level=charts -xzf "$chart"
  step cmp "$work/charts/$name/LICENSE" "$ROOT/LICENSE"
  step diff --recursive --exclude=.helmignore --exclude=LICENSE "$work/charts/$name" "$ROOT/charts/$name"
  step grep -qF "digest: $(sha256sum "$chart" | cut -d' ' -f1)" "$files/index.yaml"
done

packages=("$files/keelson_$version"*"_$architecture.deb")
[ ${#packages[@]} = 1 ] || reject "$files has several packages of $version: empty it, and run scripts/release.sh"
dpkg-deb --fsys-tarfile "${packages[0]}" | tar -xO ./usr/bin/keelson | step cmp - "$work/keelson"
dpkg-deb --fsys-tarfile "${packages[0]}" | tar -xO ./usr/share/doc/keelson/copyright |
  step cmp - "$files/keelson-$version-linux-$architecture.LICENSES.txt"
PACKAGE=${packages[0]} "$ROOT/scripts/tests/try-install.sh" deb
