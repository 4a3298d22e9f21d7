#!/usr/bin/env bash
# Prints the licenses and notices of everything in a binary: Keelson, its crates with their C code, Rust's standard library and glibc.
#
#   scripts/release/licenses.sh keelson|keelson-operator BINARY [OTHER_PACKAGE...]
#
# A release's LICENSES.txt beside BINARY is printed as it is. Otherwise BINARY must have been built from this checkout on this machine:
# cargo names its crates, and the texts come from their sources, the Rust toolchain and Debian's packages. Needs no network.
# OTHER_PACKAGE was built by the same cargo command. Its features can add crates to BINARY.
# env: without Debian's glibc, a static binary needs GLIBC_VERSION, the exact version of its source, and GLIBC_LICENSE, a file with its
#      notices and the LGPL.
#
# cargo-about and cargo-bundle-licenses look for license texts, not for the NOTICE files that Apache-2.0 requires. So the files are copied here.
set -euo pipefail
shopt -s inherit_errexit
. "$(dirname "$0")/../lib.sh"
declare -A PACKAGE=([keelson]=server [keelson-operator]=operator)
[[ $# -ge 2 && $1 == @(keelson|keelson-operator) ]] || usage
[[ -f $2 && -r $2 ]] || reject "'$2' is not a readable file"
name=$1 binary=$(realpath -- "$2") ready=$(dirname -- "$2")/LICENSES.txt
shift 2
export LC_ALL=C
identity="SHA-256 of the binary: $(sha256sum <"$binary" | cut -d' ' -f1)"
if [ -e "$ready" ]; then
  grep -qxF "$identity" -- "$ready" || reject "'$ready' is not for this binary: replace it with the one of the binary's release, or remove it"
  exec cat -- "$ready"
fi

OR_COPY="or put the LICENSES.txt of the binary's release beside it"
need "install Rust, $OR_COPY" cargo rustc
need "install binutils, $OR_COPY" readelf
case $(readelf -h "$binary" 2>/dev/null | sed -n 's/^ *Machine: *//p') in
*X86-64) machine=x86_64 ;;
AArch64) machine=aarch64 ;;
*) reject "$binary is not a Linux binary for x86-64 or AArch64" ;;
esac
target=$machine-unknown-linux-gnu
cd "$ROOT"
rust_docs=$(rustc --print sysroot)/share/doc/rust
for notices in "$rust_docs"/COPYRIGHT{,-library}.html; do
  [ -f "$notices" ] || reject "$notices not found: use a toolchain from rustup, $OR_COPY"
done
work=$(mktemp -d -t keelson-licenses.XXXXXX)
trap 'rm -rf "$work"' EXIT

heading() { printf '\n\n======== %s ========\n\n' "$*"; }

# list_crates PACKAGE...: "NAME VERSION|LICENSE|REPOSITORY" of those linked into the binary, without the workspace's own.
list_crates() {
  local package packages=(--all-features)
  for package; do packages+=(-p "$package"); done
  cargo tree --locked --offline --target "$target" -e normal,no-proc-macro --prefix depth --no-dedupe --format ' {p}|{l}|{r}' "${packages[@]}" \
    >"$work/tree" || reject "cargo cannot list the crates: run 'cargo fetch --locked', $OR_COPY"
  awk -v root="$1" '$1 == "0" {inside = $2 == root} inside && NF && $4 !~ /^\(\// {sub(/^[0-9]+ /, ""); sub(/ v/, " "); print}' "$work/tree" | sort -u
}

# source_of NAME VERSION: the crate's directory.
source_of() {
  local found=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$1-$2")
  if [ -d "${found[0]}" ]; then echo "${found[0]}"; return; fi
  # A vendored crate. This is not the first choice, since it needs the sources of the whole workspace's dependencies.
  need "install it" jq
  [ -s "$work/metadata" ] || cargo metadata --locked --offline --all-features --format-version 1 --filter-platform "$target" >"$work/metadata"
  jq -er --arg name "$1" --arg version "$2" '.packages[] | select(.name == $name and .version == $version) | .manifest_path | rtrimstr("/Cargo.toml")' \
    "$work/metadata" || reject "the source of $1 $2 was not found: run 'cargo fetch --locked'"
}

# cite LABEL FILE: prints a reference to the text, and adds it to $work/texts unless an equal one is there.
declare -A NUMBER=()
cite() {
  local sum
  sum=$(sha256sum <"$2")
  if [ -z "${NUMBER[$sum]:-}" ]; then
    NUMBER[$sum]=$((${#NUMBER[@]} + 1))
    { heading "Text ${NUMBER[$sum]}" && cat "$2"; } >>"$work/texts"
  fi
  echo "  $1: text ${NUMBER[$sum]}"
}

# describe_crate NAME VERSION LICENSE REPOSITORY
describe_crate() {
  local directory files file id
  directory=$(source_of "$1" "$2")
  printf '\n%s %s (%s)%s\n' "$1" "$2" "$3" "${4:+ $4}"
  # Subdirectories have those of bundled code, such as zstd, mimalloc and ring's part of BoringSSL.
  files=$(find "$directory" -type f -printf '%P\n' |
    awk 'tolower($0) ~ /(^|\/)((un)?licen[cs]e|copying|copyright|notice|patents)/ && !/\.(rs|toml|py|sh|ya?ml)$/ && !/^(tests|\.github)\//' | sort)
  while read -r file; do
    [ -z "$file" ] || cite "$file" "$directory/$file"
  done <<<"$files"
  if grep -qiE '^((un)?licen[cs]e|copying)' <<<"$files"; then return; fi

  # The crate was published without the text of its license.
  [ -n "$3" ] || reject "$1 $2 has no license"
  echo "  Copyright: $(sed -n '/^authors = /{:more; /\]$/!{N; b more}; p; q}' "$directory/Cargo.toml" | grep -o '"[^"]*"' | tr -d '"' |
    paste -sd, | sed 's/,/, /g' | grep . || echo "the authors of $1")"
  for id in ${3//[()\/]/ }; do
    [[ $id != @(AND|OR|WITH) ]] || continue
    [ -f "$rust_docs/licenses/$id.txt" ] || reject "neither $1 $2 nor $rust_docs/licenses has the text of $id: use a version of the crate that has it"
    cite "Standard text of $id" "$rust_docs/licenses/$id.txt"
  done
}

strip_html() {
  sed -E 's/<[^>]*>//g; s/&(lt|#60);/</g; s/&(gt|#62);/>/g; s/&(quot|#34);/"/g; s/&#(39|x27);/'\''/g; s/&(amp|#38);/\&/g; s/^[[:space:]]+//' | cat -s
}

# cite_from_toolchain NAME [VERSION]: cites a crate's entry in the notices of the whole toolchain: that of VERSION, or else the newest.
cite_from_toolchain() {
  local versions version
  versions=$(sed -nE "s/.*<h3>.* $1-([0-9][^<]*)<.*/\1/p" "$rust_docs/COPYRIGHT.html" | sort -V)
  [ -n "$versions" ] || reject "$rust_docs/COPYRIGHT.html has no notices of $1, which the standard library contains: use another toolchain, $OR_COPY"
  version=$(grep -xF -- "${2:-}" <<<"$versions" || tail -n 1 <<<"$versions")
  # "In libstd" is wrong for exactly these crates.
  awk -v title=" $1-$version</h3>" '/<h3>/ {inside = index($0, title)} inside && !/In libstd/' "$rust_docs/COPYRIGHT.html" | strip_html >"$work/entry"
  cite "Notices of $1 $version" "$work/entry"
}

# The library's own notices omit compiler_builtins and the crates that print backtraces, and name some licenses without their texts.
describe_std() {
  local id crates crate
  for id in Apache-2.0 BSD-2-Clause LLVM-exception MIT Unicode-3.0; do cite "Standard text of $id" "$rust_docs/licenses/$id.txt"; done
  printf '\n%s\n' "compiler_builtins (MIT AND Apache-2.0 WITH LLVM-exception), which derives from LLVM's compiler-rt and contains libm"
  cite_from_toolchain libm
  # A crate's metadata has the paths of its sources.
  crates=$(grep -rahoE --include='*.rlib' --include='*.rmeta' '/rust/deps/[A-Za-z0-9_.+-]+/src/' "$(rustc --print target-libdir --target "$target")" |
    cut -d/ -f4 | sort -u) || reject "no standard library for $target: run 'rustup target add $target', $OR_COPY"
  for crate in $crates; do
    if grep -qF " $crate</h3>" "$rust_docs/COPYRIGHT-library.html"; then continue; fi
    [[ $crate =~ ^(.+)-([0-9]+\.[0-9]+\..+)$ ]] || reject "the standard library's crate '$crate' has no version: use another toolchain, $OR_COPY"
    printf '\n%s\n' "$crate"
    cite_from_toolchain "${BASH_REMATCH[@]:1}"
  done
  strip_html <"$rust_docs/COPYRIGHT-library.html"
}

# Sets GLIBC_VERSION and GLIBC_LICENSE from the Debian package of the libc.a that the linker finds.
find_glibc() {
  local variable=CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER linker=cc package
  local how="set GLIBC_VERSION and GLIBC_LICENSE (see scripts/release/licenses.sh), $OR_COPY"
  if [ -n "${GLIBC_VERSION:-}${GLIBC_LICENSE:-}" ]; then
    [[ ${GLIBC_VERSION:-} =~ ^[0-9][0-9A-Za-z.+:~-]*$ ]] || reject "GLIBC_VERSION must be a version, such as 2.36-9"
    grep -qsF 'GNU LESSER GENERAL PUBLIC LICENSE' -- "${GLIBC_LICENSE:-}" || reject "GLIBC_LICENSE must be a file that has the text of the LGPL"
    return
  fi
  [ "$machine" = "$(uname -m)" ] || linker=$machine-linux-gnu-gcc
  linker=${!variable:-$linker}
  need "$how" "$linker" dpkg-query
  package=$(dpkg-query --search "$(realpath "$("$linker" -print-file-name=libc.a)")") || reject "no Debian package has the libc.a of $linker: $how"
  package=${package%%: *}
  # A cross compiler's package is built from glibc, but is of another source package.
  GLIBC_VERSION=$(dpkg-query --show --showformat '${source:Package} (= ${source:Version}), ${Built-Using}' "$package" |
    sed -nE 's/^(.*, )?glibc \(= ([^)]+)\).*/\2/p')
  [ -n "$GLIBC_VERSION" ] || reject "$package does not name its version of glibc: $how"
  GLIBC_LICENSE=$work/glibc
  cat "/usr/share/doc/${package%:*}/copyright" /usr/share/common-licenses/LGPL-2.1 >"$GLIBC_LICENSE" ||
    reject "the license of glibc is not installed: reinstall $package with its documentation, or $how"
}

describe_glibc() {
  if [[ $(readelf -d "$binary") = *NEEDED* ]]; then
    echo "The binary loads the system's GNU C Library, which is under the GNU Lesser General Public License (LGPL), version 2.1 or later."
    return
  fi
  grep -qaF GLIBC_TUNABLES "$binary" || reject "$binary is linked statically, but not with glibc: build it for $target"
  find_glibc
  # deb.sh reads the line Built-Using.
  cat <<END
The binary is linked statically with the GNU C Library (glibc), Copyright Free Software Foundation, Inc. and others. glibc and its use
are covered by the GNU Lesser General Public License (LGPL), version 2.1 or later, which follows. It is this source package, unmodified:

Built-Using: glibc (= $GLIBC_VERSION)

The sources of glibc, of Keelson and of its crates are published beside the release files. The distribution has the first too:

    apt-get source glibc=$GLIBC_VERSION

You may modify the binary, and reverse engineer it to debug your modifications. To relink it with another glibc, install that under PREFIX,
and run this in the source of Keelson $(workspace_version):

    RUSTFLAGS="-Ctarget-feature=+crt-static -Lnative=PREFIX/lib -Clink-arg=-BPREFIX/lib" \\
      cargo build --profile dist --locked --target $target --all-features -p ${PACKAGE[$name]}

Without RUSTFLAGS, the binary loads the system's glibc. If you redistribute the static binary, pass on this file, and provide those
sources as section 6 of the LGPL requires.

The binary also has parts of GCC's runtime library, under the GPL with the GCC Runtime Library Exception, which sets no conditions for it.

END
  cat "$GLIBC_LICENSE"
}

list_crates "${PACKAGE[$name]}" "$@" >"$work/crates"
[ -s "$work/crates" ] || reject "cargo lists no crates for ${PACKAGE[$name]}"
# Into a file, so that an error leaves no partial output.
{
  cat <<END
Licenses and notices of $name $(workspace_version) for $target
$identity

Keelson is Copyright the Keelson contributors, and licensed under the Apache License, Version 2.0. Its API definitions derive from those of
etcd, Copyright The etcd Authors, under the same license. The parts below have their own licenses. Where one offers the GPL as an
alternative, Keelson uses it under the other license. The numbered texts follow the lists.

END
  cite "Keelson's license" LICENSE
  heading "GNU C Library"
  describe_glibc
  heading "Rust crates, and the C code that they bundle"
  while IFS='|' read -r crate license repository; do
    describe_crate "${crate% *}" "${crate#* }" "$license" "$repository"
  done <"$work/crates"
  heading "Standard library of $(rustc --version)"
  describe_std
} >"$work/lists"
cat "$work/lists" "$work/texts"
