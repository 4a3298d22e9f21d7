#!/usr/bin/env bash
# The version is the workspace's, in Cargo.toml. Crates, images and the Debian package read it there; charts and examples have copies.
#
#   scripts/release/version.sh X.Y.Z        sets it, and rewrites the copies
#   scripts/release/version.sh --check      fails if a copy differs, or if a recorded release has this version
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
NUMBER='[0-9]+\.[0-9]+\.[0-9]+'
[[ $# = 1 && $1 =~ ^(--check|$NUMBER)$ ]] || usage
BEFORE='^version = "|libs/keelson-(proto|tls)", version = "|^(version|appVersion): |keelson(-operator)?[:_-]|image\.tag=|tag: "|kubernetes\.io/version: "?'
FILES=(Cargo.toml charts/*/Chart.yaml charts/golden/*/*.yaml deploy/kubeadm/patches/*.yaml docs/operate/{helm,install,kubernetes,managers}.md)

if [ "$1" != --check ]; then
  sed -i -E "s#($BEFORE)$NUMBER#\1$1#g" "${FILES[@]}"
  cargo update --workspace --offline --quiet
fi
version=$(workspace_version)
if grep -noE "($BEFORE)$NUMBER" "${FILES[@]}" | grep -v "[^0-9]$version\$" >&2; then
  reject "these differ from Cargo.toml: run scripts/release/version.sh $version"
fi
if released=$(grep -lFx "$version" simtest/compat/releases/*/version.txt); then
  reject "version $version is released (${released##*$'\n'}): set the next one with scripts/release/version.sh X.Y.Z"
fi
for release in simtest/compat/releases/*/; do
  [ -s "${release}version.txt" ] || reject "write that release's version to ${release}version.txt"
done
