# shellcheck shell=bash
# The table of results that `run` writes. It comes from the records, a file with each test's latest result in one line:
#   NAME|OUTCOME|COMMIT|SOURCES|SEED|FORM|REASON|DIGEST
# The runs update the file in LOGS, and publishing copies it to the repository.

RECORDS=$LOGS/records.txt PUBLISHED_RECORDS=docs/develop/system-tests.txt
TESTED_COMMIT=$(git rev-parse --short=12 HEAD 2>/dev/null || true)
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
    -type f ! -name fuzz.rs ! -name '*.md' ! -path ./simtest/fuzz/Cargo.lock "${omitted[@]}" \
    \( -name 'Cargo.*' -o -name '*.proto' -o -path './*/src/*' -o -regex '\./\(charts\|deploy\|packaging\|scripts\)/.*' \) -print0 |
    LC_ALL=C sort -z | xargs -0 cat | cksum)
  for name in "${NAMES[@]}"; do SOURCES[$name]+=" $common"; done
}
declare -A SOURCES=()
checksum_sources

# record_of NAME: the test's record without its name; nothing if it has none.
record_of() { [ ! -f "$RECORDS" ] || awk -F'|' -v name="$1" '$1 == name { print substr($0, length(name) + 2) }' "$RECORDS"; }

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
  touch "$RECORDS"
  { awk -F'|' -v name="$2" '$1 != name' "$RECORDS"; echo "$2|$1|$TESTED_COMMIT|${SOURCES[$2]}|$FIRST_SEED|${LONG:+long}|${3:-}|$digest"; } |
    LC_ALL=C sort >"$RECORDS.new"
  mv "$RECORDS.new" "$RECORDS"
  print_results >"$LOGS/results.md"
}

# Takes the published records unless LOGS has some, and the seed and the binary's commit of the interrupted run.
resume_records() {
  local commit sources seed
  [[ -s $RECORDS || ! -s $PUBLISHED_RECORDS ]] || cp "$PUBLISHED_RECORDS" "$RECORDS"
  IFS='|' read -r _ commit sources seed _ <<<"$(record_of "${NAMES[0]}")"
  [ "$sources" = "${SOURCES[${NAMES[0]}]}" ] || return 0
  [ -n "$HAS_SEED" ] || FIRST_SEED=$seed
  # Committing the records changes HEAD, which the binary would record.
  TESTED_COMMIT=$commit
  export KEELSON_BUILD_COMMIT=${KEELSON_BUILD_COMMIT:-$commit}
}

# is_done NAME: whether the test has succeeded in the requested form or a longer one, on these sources and on the same release files.
is_done() {
  local outcome sources form reason digest item
  IFS='|' read -r outcome _ sources _ form reason digest <<<"$(record_of "$1")"
  [[ $outcome == pa@(ssed|rtial) && $sources == "${SOURCES[$1]}" && (-z $LONG || $form == long) ]] || return
  [[ -n $QUICK || $reason != *'short form' ]] || return
  # Another machine lacks the files.
  [[ $1 != release || -f $RELEASE_FILES/SHA256SUMS ]] || return
  for item in ${NEEDS[$1]}; do
    if is_shipped "$item"; then has "$item" || get "$item" || return; fi
  done
  [ "$digest" = "$(shipped_digest "$1")" ]
}

distinct() { printf '%s\n' "$@" | sort -u | paste -sd, | sed 's/,/, /g'; }

# Markdown, with a row for each directory of tests. It also names the tests that have no result.
print_results() {
  local name directory label outcome record commit sources seed form reason digest mark directories=() seeds=() digests=() earlier=()
  local -A cells=() totals=([passed]=0 [partial]=0 [failed]=0 [skipped]=0 [absent]=0)
  for name in "${NAMES[@]}"; do
    directory=${name%%/*} outcome=absent form='' reason='not run' digest='' mark=''
    [[ " ${directories[*]} " == *" $directory "* ]] || directories+=("$directory")
    record=$(record_of "$name")
    if [ -n "$record" ]; then
      IFS='|' read -r outcome commit sources seed form reason digest <<<"$record"
      seeds+=("$seed")
      [ -z "$digest" ] || digests+=("$digest")
      [ "$sources" = "${SOURCES[$name]}" ] || mark=† earlier+=("${commit:-unknown}")
    fi
    totals[$outcome]=$((${totals[$outcome]} + 1))
    label=${digest:+**}${name#*/}${digest:+**}$mark${form:+ ($form)}${reason:+ ($reason)} outcome=${outcome/absent/skipped}
    cells[$directory/$outcome]+=${cells[$directory/$outcome]:+, }$label
  done
  echo "Version $TESTED_VERSION; seed $(distinct "${seeds[@]}"); $(nproc) cores, $(uname -m): ${totals[passed]} passed," \
    "${totals[partial]} partial, ${totals[failed]} failed, ${totals[skipped]} skipped, ${totals[absent]} not run."
  [ ${#earlier[@]} = 0 ] || echo "Results of an earlier commit, marked †: ${#earlier[@]}, of $(distinct "${earlier[@]}")."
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
}

# publish_results PAGE: replaces the lines between the page's two markers by the table, and copies the records to the repository.
publish_results() {
  local begin='<!-- results: written by scripts/tests/run --publish -->' end='<!-- end of results -->' page
  [ -s "$RECORDS" ] || reject "$LOGS has no results: run the tests first, or pass --logs"
  [ "$(grep -Fx -e "$begin" -e "$end" "$1")" = "$begin"$'\n'"$end" ] || reject "$1 must have the line '$begin', and later '$end'"
  page=$(<"$1")
  printf '%s%s\n\n%s\n\n%s%s\n' "${page%%"$begin"*}" "$begin" "$(print_results)" "$end" "${page#*"$end"}" >"$1"
  cp "$RECORDS" "$PUBLISHED_RECORDS"
}
