#!/usr/bin/env bash
# Checks the documentation in a Debian package: its copyright file covers its binary, and its manual links only to files that it ships.
#
#   scripts/checks/package-docs.sh PACKAGE
#
# The package must be of this checkout's dependencies. Needs no root. try-install.sh runs this.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ $# = 1 && $1 != -* ]] || usage
need "install dpkg, binutils and Rust" dpkg-deb readelf cargo
DIR=$(mktemp -d)
trap 'rm -rf "$DIR"' EXIT
root=$DIR/root doc=$DIR/root/usr/share/doc/keelson
dpkg-deb --extract "$1" "$root"
built_using=$(dpkg-deb --field "$1" Built-Using)
target=$(dpkg-deb --field "$1" Architecture | sed 's/amd64/x86_64/; s/arm64/aarch64/')-unknown-linux-gnu

says() { grep -qiF -- "$1" "$doc/copyright" || finding "copyright lacks '$1'"; }
# cites CRATE FILE PHRASE: the crate's entry refers to a text that has the phrase.
cites() {
  local number
  number=$(sed -n "/^$1 [0-9]/,/^$/s|^  $2: text ||p" "$doc/copyright")
  [[ -n $number && $(sed -n "/^======== Text $number =/,/^======== Text/p" "$doc/copyright") = *"$3"* ]] || finding "copyright lacks $2 of $1"
}

says "$(sha256sum <"$root/usr/bin/keelson" | cut -d' ' -f1)"
says 'The Rust Project Developers'
cites object_store NOTICE.txt 'Apache Software Foundation'
cites zstd-sys zstd/LICENSE 'Redistribution and use in source and binary forms'
cites libmimalloc-sys mimalloc/LICENSE 'Permission is hereby granted'
cites ring LICENSE-BoringSSL 'Apache License'
cargo tree --manifest-path "$ROOT/Cargo.toml" --locked --offline --target "$target" -e normal,no-proc-macro --prefix none --all-features -p server |
  awk '$3 !~ /^\(\// {print $1, substr($2, 2)}' | sort -u >"$DIR/linked"
awk '/^[^ ]/ {crate = $1 " " $2} /^  .*: text [0-9]+$/ {print crate}' "$doc/copyright" | sort -u | comm -13 - "$DIR/linked" |
  while read -r crate; do finding "copyright has no text for $crate"; done

if [[ $(readelf -d "$root/usr/bin/keelson") = *NEEDED* ]]; then
  [ -z "$built_using" ] || finding "a dynamically linked binary has Built-Using: $built_using"
else
  [[ $built_using = 'glibc (= '[0-9]*')' ]] || finding "Built-Using does not name glibc: '$built_using'"
  for phrase in "Built-Using: $built_using" 'Version 2.1, February 1999' 'To relink it'; do says "$phrase"; done
fi

while read -r page; do
  while read -r link; do
    path=$(realpath -m "$(dirname "$page")/$link")
    [[ $path = "$doc"/* && -f $path ]] || finding "${page#"$doc"/} links to $link, which the package lacks"
  done < <(zcat -f "$page" | grep -oE '\]\([^)#:]+[#)]|(src|href)="[^"#:]+["#]' | sed -E 's/^(\]\(|[a-z]+=")//; s/.$//' | sort -u)
done < <(find "$doc" -name '*.md' -o -name NEWS.gz)
grep -rhoE '/usr/share/doc/keelson/[a-z/-]+\.md' "$root"/{etc,lib} | sort -u | while read -r path; do
  [ -f "$root$path" ] || finding "a unit or a configuration file names $path, which the package lacks"
done
tell_findings
