#!/usr/bin/env bash
# Copies the manual and the changelog for the Debian package, so that every link leads to a file of the copy.
#
#   scripts/release/manual.sh DIRECTORY
#
# The pages of docs/operate go to the top, where the package's units name them. A link to any other file of the source becomes its path.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ $# = 1 && $1 != -* ]] || usage
out=$(realpath -m "$1")
cd "$ROOT"
export LC_ALL=C

# From a path in the source to that in the copy.
declare -A COPY=([CHANGELOG.md]=NEWS.gz)
while read -r file; do
  path=${file#docs/}
  COPY[$file]=${path#operate/}
done < <(find docs -type f \( -name '*.md' -o -name '*.png' -o -name '*.svg' \))
twice=$(printf '%s\n' "${COPY[@]}" | sort | uniq -d)
[ -z "$twice" ] || reject "docs and docs/operate both have $twice: rename one"

# relink PAGE: prints it with the links of the copy.
relink() {
  local link target pattern script=''
  while read -r link; do
    target=$(realpath -m --relative-to=. -- "$(dirname "$1")/$link") pattern=${link//./\\.}
    [ -e "$target" ] || reject "$1 links to $link, which does not exist"
    if [ -n "${COPY[$target]:-}" ]; then
      # The byte 1 keeps later commands from matching the new link.
      script+="s|\]\($pattern([#)])|](\x01$(realpath -ms --relative-to="$(dirname "/${COPY[$1]}")" "/${COPY[$target]}")\1|g;"
    else
      script+="s|\[\`?$target/?\`?\]\($pattern(#[^)]*)?\)|\`$target\`|g;"
      script+="s|\[([^][]*)\]\($pattern(#[^)]*)?\)|\1 (\`$target\` in the source)|g;"
    fi
  done < <(grep -oE '\]\([^)#:]+[#)]' "$1" | sed 's/^..//; s/.$//' | sort -u)
  sed -zE "$script s|\x01||g" "$1"
}

for file in "${!COPY[@]}"; do
  path=$out/${COPY[$file]}
  mkdir -p "$(dirname "$path")"
  case $file in
  CHANGELOG.md) relink "$file" | gzip -9n ;;
  *.md) relink "$file" ;;
  *) cat "$file" ;;
  esac >"$path"
done
