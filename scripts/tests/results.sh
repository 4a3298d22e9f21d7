# shellcheck shell=bash
# The table of results that `run` writes. LOGS keeps each test's latest result in a file, so a rerun replaces only its own.

TESTED_VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)

# Sets SOURCES: for each test, a checksum that marks its result as outdated after a fix. It covers the crates' sources, the protos, the
# charts, the manifests, the packaging and the scripts. A test's own script counts only for that test, unless another script names it.
# It omits Markdown, so that publishing the results does not outdate them, the fuzz modules, and the lock file that fuzz.sh writes.
checksum_sources() {
  local name script named common omitted=()
  named=$(grep -rIhv --exclude=list.sh --exclude='*.md' --exclude-dir={checks,target} '^ *#' scripts | grep -oE '[a-z0-9-]+\.sh' | sort -u)
  for name in "${NAMES[@]}"; do
    script=./scripts/tests/$name.sh
    if [[ -f $script && $'\n'$named$'\n' != *$'\n'${script##*/}$'\n'* && $(grep -cF "${script#./}" <(printf '%s\n' "${COMMAND[@]}")) = 1 ]]; then
      SOURCES[$name]=$(cksum <"$script")
      omitted+=(! -path "$script")
    fi
  done
  common=$(find . \( -name target -o -name .git -o -name __pycache__ \) -prune -o \
    -type f ! -name fuzz.rs ! -name '*.md' ! -path ./fuzz/Cargo.lock "${omitted[@]}" \
    \( -name 'Cargo.*' -o -name '*.proto' -o -path './*/src/*' -o -regex '\./\(charts\|deploy\|packaging\|scripts\)/.*' \) -print0 |
    LC_ALL=C sort -z | xargs -0 cat | cksum)
  for name in "${NAMES[@]}"; do SOURCES[$name]+=" $common"; done
}
declare -A SOURCES=()
checksum_sources

result_file() { echo "$LOGS/${1//\//-}.result"; }

# shipped_digest NAME: the start of the server's SHA-256, if the test uses the release files.
shipped_digest() {
  local item
  for item in ${NEEDS[$1]}; do
    if is_shipped "$item" && has "$item"; then sha256sum "$SERVER" | cut -c 1-12; return; fi
  done
}

# record_result OUTCOME NAME [REASON]
record_result() {
  local digest=''
  [ "$1" = skipped ] || digest=$(shipped_digest "$2")
  echo "$1|${SOURCES[$2]}|$FIRST_SEED|${LONG:+long}|${3:-}|$digest" >"$(result_file "$2")"
  print_results >"$LOGS/results.md"
}

distinct() { printf '%s\n' "$@" | sort -u | paste -sd, | sed 's/,/, /g'; }

# Markdown, with a row for each directory of tests. It also names the tests that have no result.
# The headline counts a success from before a change to the code only as outdated.
print_results() {
  local name directory label outcome counted sources seed form reason digest mark has_marks='' directories=() seeds=() digests=()
  local -A cells=() totals=([passed]=0 [partial]=0 [outdated]=0 [failed]=0 [skipped]=0 [absent]=0)
  for name in "${NAMES[@]}"; do
    directory=${name%%/*} outcome=absent form='' reason='not run' digest='' mark=''
    [[ " ${directories[*]} " == *" $directory "* ]] || directories+=("$directory")
    if [ -s "$(result_file "$name")" ]; then
      IFS='|' read -r outcome sources seed form reason digest <"$(result_file "$name")"
      seeds+=("$seed")
      [ -z "$digest" ] || digests+=("$digest")
      [ "$sources" = "${SOURCES[$name]}" ] || mark=† has_marks=1
    fi
    counted=$outcome
    [[ -z $mark || $outcome != pa@(ssed|rtial) ]] || counted=outdated
    totals[$counted]=$((${totals[$counted]} + 1))
    label=${digest:+**}${name#*/}${digest:+**}$mark${form:+ ($form)}${reason:+ ($reason)} outcome=${outcome/absent/skipped}
    cells[$directory/$outcome]+=${cells[$directory/$outcome]:+, }$label
  done
  echo "Version $TESTED_VERSION; seed $(distinct "${seeds[@]}"); $(nproc) cores, $(uname -m): ${totals[passed]} passed," \
    "${totals[partial]} partial, ${totals[outdated]} outdated, ${totals[failed]} failed, ${totals[skipped]} skipped, ${totals[absent]} not run."
  if [ ${#digests[@]} = 0 ]; then
    echo "No test ran on the release files."
  else
    echo "The ${#digests[@]} in bold ran on the release files, whose \`keelson\` has a SHA-256 that starts with $(distinct "${digests[@]}")."
  fi
  printf '\n| Tests | Passed | Partial | Failed | Skipped |\n| --- | --- | --- | --- | --- |\n'
  for directory in "${directories[@]}"; do
    printf '| %s |' "\`$directory\`"
    for outcome in passed partial failed skipped; do printf ' %s |' "${cells[$directory/$outcome]:-}"; done
    echo
  done
  [ -z "$has_marks" ] || printf '\n† Outdated: ran before a later change to the code.\n'
}

# publish_results PAGE: replaces the lines between the page's two markers by the table.
publish_results() {
  local begin='<!-- results: written by scripts/tests/run --publish -->' end='<!-- end of results -->' page
  compgen -G "$LOGS/*.result" >/dev/null || reject "$LOGS has no results: run the tests first, or pass --logs"
  [ "$(grep -Fx -e "$begin" -e "$end" "$1")" = "$begin"$'\n'"$end" ] || reject "$1 must have the line '$begin', and later '$end'"
  page=$(<"$1")
  printf '%s%s\n\n%s\n\n%s%s\n' "${page%%"$begin"*}" "$begin" "$(print_results)" "$end" "${page#*"$end"}" >"$1"
}
