# shellcheck shell=bash
# The table of results that `run` writes. LOGS keeps each test's latest result in a file, so a rerun replaces only its own.

TESTED_VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# A checksum of the crates' sources, which tells the results from before a fix.
# It omits the fuzz modules, which are test code.
TESTED_SOURCES=$(find Cargo.lock ./*/src -type f ! -name fuzz.rs -print0 | LC_ALL=C sort -z | xargs -0 cat | cksum)
result_file() { echo "$LOGS/${1//\//-}.result"; }

# record_result OUTCOME NAME [REASON]
record_result() {
  echo "$1|$TESTED_SOURCES|$FIRST_SEED|${QUICK:+quick}|${3:-}" >"$(result_file "$2")"
  print_results >"$LOGS/results.md"
}

distinct() { printf '%s\n' "$@" | sort -u | paste -sd, | sed 's/,/, /g'; }

# Markdown, with a row for each directory of tests. It also names the tests that have no result.
print_results() {
  local name directory label outcome sources seed form reason mark has_marks='' directories=() seeds=()
  local -A cells=() totals=([passed]=0 [failed]=0 [skipped]=0 [absent]=0)
  for name in "${NAMES[@]}"; do
    directory=${name%%/*} outcome=absent form='' reason='not run' mark=''
    [[ " ${directories[*]} " == *" $directory "* ]] || directories+=("$directory")
    if [ -s "$(result_file "$name")" ]; then
      IFS='|' read -r outcome sources seed form reason <"$(result_file "$name")"
      seeds+=("$seed")
      [ "$sources" = "$TESTED_SOURCES" ] || mark=† has_marks=1
    fi
    totals[$outcome]=$((${totals[$outcome]} + 1))
    label=${name#*/}$mark${form:+ ($form)}${reason:+ ($reason)} outcome=${outcome/absent/skipped}
    cells[$directory/$outcome]+=${cells[$directory/$outcome]:+, }$label
  done
  echo "Version $TESTED_VERSION; seed $(distinct "${seeds[@]}"); $(nproc) cores, $(uname -m):" \
    "${totals[passed]} passed, ${totals[failed]} failed, ${totals[skipped]} skipped, ${totals[absent]} not run."
  printf '\n| Tests | Passed | Failed | Skipped |\n| --- | --- | --- | --- |\n'
  for directory in "${directories[@]}"; do
    echo "| \`$directory\` | ${cells[$directory/passed]:-} | ${cells[$directory/failed]:-} | ${cells[$directory/skipped]:-} |"
  done
  [ -z "$has_marks" ] || printf '\n† Ran before a later change to the code.\n'
}
