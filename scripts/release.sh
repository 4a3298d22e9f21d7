#!/usr/bin/env bash
# Everything that ships, in one folder: programs that need no library, images of nothing but them, a Debian package, Helm charts with
# their index, checksums, and a list and the licenses of all that went into them.
#
#   scripts/release.sh [--out target/release-files] [--url http://127.0.0.1:8000] [--target TRIPLE] [--profile FILE] \
#     [keelson] [keelson-operator]
#
# It asks no network, and makes the same bytes each time from the same commit with the same compiler. --url is where the folder
# will be served: the charts' index names it. Without names, both are made. --target is x86_64-unknown-linux-gnu or
# aarch64-unknown-linux-gnu, by default this machine's; docs/operate/install.md says what cross-compiling needs.
# --profile turns on profile-guided optimization with a file from scripts/release/profile.sh. The same bytes then need the same file too,
# so it is copied to the folder. Releases are built with one.
set -euo pipefail
. "$(dirname "$0")/lib.sh"
cd "$ROOT"
OUT=target/release-files URL=http://127.0.0.1:8000 TARGET='' PROFILE='' NAMES=()
while [ $# -gt 0 ]; do
  [[ $1 != --* || $# -gt 1 ]] || usage
  case $1 in
  --out) OUT=$2; shift 2 ;;
  --url) URL=$2; shift 2 ;;
  --target) TARGET=$2; shift 2 ;;
  --profile)
    [ -f "$2" ] || reject "--profile: '$2' is not a file; scripts/release/profile.sh writes one"
    PROFILE=$2; shift 2 ;;
  keelson | keelson-operator) NAMES+=("$1"); shift ;;
  *) usage ;;
  esac
done
[ ${#NAMES[@]} -gt 0 ] || NAMES=(keelson keelson-operator)
HOST=$(rustc --print host-tuple)
: "${TARGET:=$HOST}"
# SUFFIX lets the files of both architectures share a directory.
case $TARGET in
x86_64-unknown-linux-gnu) ARCHITECTURE=amd64 SUFFIX='' ;;
aarch64-unknown-linux-gnu) ARCHITECTURE=arm64 SUFFIX=-arm64 ;;
*) reject "unsupported target $TARGET: use x86_64-unknown-linux-gnu or aarch64-unknown-linux-gnu" ;;
esac
[ -d "$(rustc --print target-libdir --target "$TARGET")" ] || reject "no standard library for $TARGET: rustup target add $TARGET"
need "install it" jq
need "install binutils" readelf
[[ " ${NAMES[*]} " != *" keelson "* ]] || need "install dpkg-dev" dpkg-deb dpkg-shlibdeps
CA_LICENSE=/usr/share/doc/ca-certificates/copyright
[[ -n ${CA_BUNDLE:-} || -f $CA_LICENSE ]] || reject "$CA_LICENSE not found: install ca-certificates, or set CA_BUNDLE to your own certificates"
scripts/release/version.sh --check
VERSION=$(workspace_version)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH LC_ALL=C TZ=UTC
CREATED=$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)
CARGO_HOME=${CARGO_HOME:-$HOME/.cargo}
mkdir -p "$OUT"
OUT=$(realpath "$OUT")
WORK=$(mktemp -d "${TMPDIR:-/tmp}/keelson-release.XXXXXX")
trap 'rm -rf "$WORK"' EXIT
# Archives without anything of this machine and this moment.
pack() { tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --format=ustar "$@"; }
digest() { sha256sum "$1" | cut -d' ' -f1; }

declare -A PACKAGE=([keelson]=server [keelson-operator]=operator)
packages=() BUILT=()
for name in "${NAMES[@]}"; do packages+=(--bin "$name") BUILT+=("${PACKAGE[$name]}"); done
# A profile names functions by a hash of their crates' features, so cargo must select the same packages as in profile.sh.
[ -z "$PROFILE" ] || BUILT=(server operator)
for package in "${BUILT[@]}"; do packages+=(-p "$package"); done
# The server's only feature is its CPU profiler.
packages+=(--all-features)
GUIDED=''
if [ -n "$PROFILE" ]; then
  need "install xz-utils" xz
  # The magic number of LLVM's indexed profiles.
  if ! xz -dcf <"$PROFILE" >"$WORK/profdata" || ! cmp -sn 8 "$WORK/profdata" <(printf '\xfflprofi\x81'); then
    reject "--profile: '$PROFILE' is not an LLVM profile, plain or compressed with xz; scripts/release/profile.sh writes one"
  fi
  # The path goes into the names of functions, so it is the same wherever this runs. A newer file makes cargo rebuild every crate.
  fixed=/tmp/keelson.profdata
  cmp -s "$WORK/profdata" "$fixed" || cp "$WORK/profdata" "$fixed"
  GUIDED=" -Cprofile-use=$fixed"
  xz -T1 -c "$WORK/profdata" >"$OUT/keelson-$VERSION.profdata.xz"
fi
# Packed relocations take a fiftieth of the room; they need glibc 2.36 where this runs.
STATIC=-Ctarget-feature=+crt-static
[ "$ARCHITECTURE" != amd64 ] || STATIC+=" -Clink-arg=-Wl,-z,pack-relative-relocs"
# The C compiler gets an arbitrary fixed time. With the commit's, each commit would rebuild the C libraries and all crates above them, and
# the binaries at the tag could differ from the tested ones.
SOURCE_DATE_EPOCH=1798993526 RUSTFLAGS="$STATIC$GUIDED --remap-path-prefix=$PWD=/keelson --remap-path-prefix=$CARGO_HOME=/cargo" \
  cargo build --profile dist --locked --offline --target "$TARGET" "${packages[@]}"

# lay_out NAME: the root of the image. packaging/containers/NAME.Containerfile copies the same.
lay_out() {
  local root=$WORK/$1
  mkdir -p "$root/etc/ssl/certs"
  install -m 755 "${CARGO_TARGET_DIR:-target}/$TARGET/dist/$1" "$root/$1"
  install -m 644 "${CA_BUNDLE:-/etc/ssl/certs/ca-certificates.crt}" "$root/etc/ssl/certs/ca-certificates.crt"
  scripts/release/licenses.sh "$1" "$root/$1" "${BUILT[@]}" >"$WORK/licenses"
  if [ -z "${CA_BUNDLE:-}" ]; then
    printf '\n\n======== The CA certificates in the container image ========\n\n' | cat - "$CA_LICENSE" >>"$WORK/licenses"
  fi
  install -m 644 "$WORK/licenses" "$root/LICENSES.txt"
  echo "keelson:x:10001:10001::/:" >"$root/etc/passwd"
  echo "keelson:x:10001:" >"$root/etc/group"
  chmod 644 "$root/etc/passwd" "$root/etc/group"
  find "$root" -type d -exec chmod 755 {} +
  diff <(sed -n 's/^COPY //p' "packaging/containers/$1.Containerfile" | awk '{for (i = 1; i < NF; i++) print $i}' | sort) \
    <(find "$root" -type f -printf '%P\n' | sort) || { echo "packaging/containers/$1.Containerfile has other files" >&2; exit 1; }
}

# blob FILE: puts it where an image wants it, and prints its description.
blob() { # IMAGE FILE TYPE
  local sum size
  sum=$(digest "$2") size=$(stat -c %s "$2")
  mkdir -p "$1/blobs/sha256"
  cp "$2" "$1/blobs/sha256/$sum"
  jq -nc --arg type "$3" --arg sum "sha256:$sum" --argjson size "$size" '{mediaType: $type, digest: $sum, size: $size}'
}

# image NAME: an archive that `podman load`, `docker load` and `ctr images import` take.
image() {
  local image=$WORK/$1-image layer config manifest
  pack -C "$WORK/$1" -cf "$WORK/layer.tar" .
  gzip -9nc "$WORK/layer.tar" >"$WORK/layer.tar.gz"
  layer=$(blob "$image" "$WORK/layer.tar.gz" application/vnd.oci.image.layer.v1.tar+gzip)
  jq -nc --arg created "$CREATED" --arg architecture "$ARCHITECTURE" --arg program "/$1" \
    --arg diff "sha256:$(digest "$WORK/layer.tar")" --arg version "$VERSION" '{
    created: $created, architecture: $architecture, os: "linux",
    config: {User: "10001:10001", Entrypoint: [$program], Labels: {"org.opencontainers.image.version": $version}},
    rootfs: {type: "layers", diff_ids: [$diff]}, history: [{created: $created, created_by: "scripts/release.sh"}]
  }' >"$WORK/config"
  config=$(blob "$image" "$WORK/config" application/vnd.oci.image.config.v1+json)
  jq -nc --argjson config "$config" --argjson layer "$layer" '{
    schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", config: $config, layers: [$layer]
  }' >"$WORK/manifest"
  manifest=$(blob "$image" "$WORK/manifest" application/vnd.oci.image.manifest.v1+json)
  echo '{"imageLayoutVersion":"1.0.0"}' >"$image/oci-layout"
  jq -nc --argjson manifest "$manifest" --arg tag "$VERSION" --arg name "$1:$VERSION" '{
    schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json",
    manifests: [$manifest + {annotations: {"org.opencontainers.image.ref.name": $tag, "io.containerd.image.name": "docker.io/library/\($name)"}}]
  }' >"$image/index.json"
  # For dockers that know no such layout.
  jq -nc --argjson config "$config" --argjson layer "$layer" --arg name "$1:$VERSION" '
    def path: "blobs/" + (.digest | sub(":"; "/"));
    [{Config: ($config | path), RepoTags: [$name], Layers: [$layer | path]}]' >"$image/manifest.json"
  pack -C "$image" -cf "$OUT/$1-$VERSION$SUFFIX-image.tar" .
}

# try_image NAME: unpacks the archive, and starts the program with nothing around it but the image.
try_image() {
  local image=$WORK/$1-tried root=$WORK/$1-tried/root said
  local -a into=(unshare --map-root-user --root="$root")
  [ "$(id -u)" != 0 ] || into=(chroot --userspec=10001:10001 "$root")
  mkdir -p "$root"
  tar -C "$image" -xf "$OUT/$1-$VERSION$SUFFIX-image.tar"
  tar -C "$root" -xzf "$image/$(jq -r '.[0].Layers[0]' "$image/manifest.json")"
  said=$("${into[@]}" "$(jq -r '.config.Entrypoint[0]' "$image/$(jq -r '.[0].Config' "$image/manifest.json")")" --version)
  grep -qF "$VERSION" <<<"$said" || { echo "$1 in its image says: $said" >&2; exit 1; }
}

# materials NAME: glibc and every crate that builds the binary, with version and license, as CycloneDX.
materials() {
  cargo tree --locked --offline --target "$TARGET" -e normal,build --prefix none --no-dedupe --all-features -p "${PACKAGE[$1]}" --format '{p}|{l}' |
    sed 's/ (\*)$//; s/ (proc-macro)//; s/ (\/[^)]*)//' | sort -u |
    jq -Rnc --arg name "$1" --arg version "$VERSION" --arg created "$CREATED" \
      --arg glibc "$(sed -n 's/^Built-Using: glibc (= \(.*\))$/\1/p' "$WORK/$1/LICENSES.txt")" '{
      bomFormat: "CycloneDX", specVersion: "1.6", version: 1,
      metadata: {timestamp: $created, component: {type: "application", name: $name, version: $version}},
      components: [{type: "library", name: "glibc", version: $glibc, licenses: [{expression: "LGPL-2.1-or-later"}]},
      (inputs | split("|") | (.[0] | split(" v")) as [$crate, $of] | {
        type: "library", name: $crate, version: $of, purl: "pkg:cargo/\($crate)@\($of)",
        licenses: (if (.[1] // "") == "" then [] else [{expression: (.[1] | gsub("/"; " OR "))}] end)
      })]
    }' | jq . >"$OUT/$1-$VERSION$SUFFIX.cdx.json"
}

for name in "${NAMES[@]}"; do
  lay_out "$name"
  image "$name"
  if [ "$TARGET" = "$HOST" ]; then try_image "$name"; else echo "the image of $name was not started: it is for $ARCHITECTURE" >&2; fi
  [ "$name" != keelson ] || scripts/release/deb.sh "$WORK/keelson/keelson" "$OUT" >/dev/null
  gzip -9nc "$WORK/$name/$name" >"$OUT/$name-$VERSION-linux-$ARCHITECTURE.gz"
  cp "$WORK/$name/LICENSES.txt" "$OUT/$name-$VERSION-linux-$ARCHITECTURE.LICENSES.txt"
  materials "$name"
  pack --exclude=.helmignore --transform "s,^LICENSE$,$name/&," -cf - -C "$ROOT/charts" "$name" -C "$ROOT" LICENSE | gzip -9n >"$OUT/$name-$VERSION.tgz"
done

{
  echo "apiVersion: v1"
  echo "entries:"
  for name in "${NAMES[@]}"; do
    echo "  $name:"
    sed 's/^/    /; 1s/^   /  -/' "charts/$name/Chart.yaml"
    echo "    created: \"$CREATED\""
    echo "    digest: $(digest "$OUT/$name-$VERSION.tgz")"
    echo "    urls: [$URL/$name-$VERSION.tgz]"
  done
  echo "generated: \"$CREATED\""
} >"$OUT/index.yaml"
(cd "$OUT" && find . -maxdepth 1 -type f ! -name SHA256SUMS -printf '%f\n' | sort | xargs sha256sum) >"$WORK/sums"
cp "$WORK/sums" "$OUT/SHA256SUMS"
(cd "$OUT" && stat -c '%s %n' -- * | awk '{printf "%8.1f MB  %s\n", $1 / 1e6, $2}')
