# shellcheck shell=bash
# The table of results that `run` writes. LOGS keeps each test's latest result in a file, so a rerun replaces only its own.

TESTED_VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# A checksum of the crates' sources, the protos, the charts, the packaging and the scripts, which marks the results from before a fix.
# It omits Markdown, so that publishing the results does not outdate them, and the fuzz modules, which are test code.
TESTED_SOURCES=$(find . \( -name target -o -name .git -o -name __pycache__ \) -prune -o -type f ! -name fuzz.rs ! -name '*.md' \
  \( -name 'Cargo.*' -o -name '*.proto' -o -path './*/src/*' -o -path './charts/*' -o -path './packaging/*' -o -path './scripts/*' \) -print0 |
  LC_ALL=C sort -z | xargs -0 cat | cksum)
result_file() { echo "$LOGS/${1//\//-}.result"; }

# record_result OUTCOME NAME [REASON]
record_result() {
  echo "$1|$TESTED_SOURCES|$FIRST_SEED|${LONG:+long}|${3:-}" >"$(result_file "$2")"
  print_results >"$LOGS/results.md"
}

distinct() { printf '%s\n' "$@" | sort -u | paste -sd, | sed 's/,/, /g'; }

# Markdown, with a row for each directory of tests. It also names the tests that have no result.
# The headline counts a success from before a change to the code only as outdated.
print_results() {
  local name directory label outcome counted sources seed form reason mark has_marks='' directories=() seeds=()
  local -A cells=() totals=([passed]=0 [partial]=0 [outdated]=0 [failed]=0 [skipped]=0 [absent]=0)
  for name in "${NAMES[@]}"; do
    directory=${name%%/*} outcome=absent form='' reason='not run' mark=''
    [[ " ${directories[*]} " == *" $directory "* ]] || directories+=("$directory")
    if [ -s "$(result_file "$name")" ]; then
      IFS='|' read -r outcome sources seed form reason <"$(result_file "$name")"
      seeds+=("$seed")
      [ "$sources" = "$TESTED_SOURCES" ] || mark=† has_marks=1
    fi
    counted=$outcome
    [[ -z $mark || $outcome != pa@(ssed|rtial) ]] || counted=outdated
    totals[$counted]=$((${totals[$counted]} + 1))
    label=${name#*/}$mark${form:+ ($form)}${reason:+ ($reason)} outcome=${outcome/absent/skipped}
    cells[$directory/$outcome]+=${cells[$directory/$outcome]:+, }$label
  done
  echo "Version $TESTED_VERSION; seed $(distinct "${seeds[@]}"); $(nproc) cores, $(uname -m): ${totals[passed]} passed," \
    "${totals[partial]} partial, ${totals[outdated]} outdated, ${totals[failed]} failed, ${totals[skipped]} skipped, ${totals[absent]} not run."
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
