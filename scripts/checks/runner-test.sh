#!/usr/bin/env bash
# Tests that scripts/tests/run lists every system test and reports outcomes correctly.
# Also tests the checks of etcd's verdicts and of ignored tests, and that cluster.sh ends with its members.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# expect STATUS TEXT COMMAND...
expect() {
  local output status=0
  output=$("${@:3}" 2>&1) || status=$?
  [[ $status = "$1" && $output == *"$2"* ]] || { printf '%s: expected %s and "%s", got %s:\n%s\n' "${*:3}" "$1" "$2" "$status" "$output" >&2; exit 1; }
}

# Parts of other tests, and measurements without a verdict.
UNLISTED='compat/certificate-verdicts compat/etcdctl-session kube/control-plane kube/figures kube/node kube/values operator/provider sets/suite-member'
UNLISTED+=' faults/build-planted'
while read -r file; do
  [[ " $UNLISTED " == *" ${file%.sh} "* ]] || grep -qE "^define ${file%.sh} |scripts/tests/$file" scripts/tests/list.sh ||
    reject "add $file to scripts/tests/list.sh"
done < <(find scripts/tests -name '*.sh' -executable -printf '%P\n')
expect 0 '* faults/kill-rounds' scripts/tests/run --list

printf '#!/bin/sh\necho address in use >&2\nexit 1\n' >"$work/member"
chmod +x "$work/member"
expect 1 $'m3: address in use\nall members have exited' env TMPDIR="$work" timeout 60 scripts/cluster.sh --bin "$work/member"
expect 0 'address in use' cat "$work"/keelson-cluster.*/m1.log

cp --parents scripts/lib.sh scripts/tests/{run,needs.sh,results.sh} scripts/checks/ignored-tests.sh "$work"
mkdir -p "$work/crate/src"
echo 'version = "1.2.3"' | tee "$work/Cargo.toml" >"$work/Cargo.lock"
cat >"$work/scripts/tests/list.sh" <<'LIST'
define a/passes bash '' true
define a/skipped no-such-command '' false
define only-quick bash '' test 'x y' =
arguments other
quick 'x y'
define seeded bash '' test 7 =
arguments "$FIRST_SEED"
define hangs bash '' sleep 60
define compiles build '' false
define gets helm '' true
define in-part bash '' true
partial 'type check only'
define only-long bash '' test long =
arguments usual
long long
LIST
mkdir -p "$work/peers/bin" "$work/scripts/peers"
ln -s "$(type -P false)" "$work/peers/bin/go"
run() { PEERS=$work/peers "$work/scripts/tests/run" --logs "$work/logs" "$@"; }
expect 0 '1 passed, 0 failed, 1 skipped' run a
expect 0 '0 passed, 0 failed, 0 skipped, 1 partial' run --quick
expect 0 '1 passed' run --long only-long
expect 1 '1 failed' run only-long
expect 1 '1 passed, 1 failed, 1 skipped' run only-quick a
expect 1 '0 passed, 0 failed, 2 skipped' run --no-build compiles gets
expect 1 'timed out' run --timeout 1 hangs
expect 2 'no test is named a/pass' run a/pass
expect 1 'could not get helm' run gets
echo 'ln -s go peers/bin/helm' >"$work/scripts/peers/helm.sh"
chmod +x "$work/scripts/peers/helm.sh"
expect 0 '1 passed' run gets
expect 1 '1 passed, 1 failed, 0 skipped' run --no-skip a
expect 0 $'a/passes\na/skipped' run --names a
expect 1 'replay: scripts/tests/run --seed 8 seeded' run --seed 8 seeded
expect 2 '--seed must be' run --seed 1..2 seeded

table_has() { expect 0 "$1" tr -d '`' <"$work/logs/results.md"; }
# The script for helm was added after this result.
table_has '| hangs |  |  | hangs† (timed out) |  |'
rm -r "$work/logs"
expect 1 '1 failed' run a seeded
table_has '| seeded |  |  | seeded (exit code 1) |  |'
# A rerun replaces its own result, and keeps the others.
expect 0 '1 passed' run --seed 7 seeded
expect 0 '1 partial' run --quick
expect 0 '1 partial' run in-part
table_has '| seeded | seeded |  |  |'
table_has '| a | passes |  |  | skipped (needs no-such-command) |'
table_has '| only-quick |  | only-quick (short form) |'
table_has '| in-part |  | in-part (type check only) |'
table_has '| hangs |  |  |  | hangs (not run) |'
table_has 'Version 1.2.3; seed 1, 7;'
table_has '2 passed, 2 partial, 0 failed, 1 skipped, 4 not run.'
echo '// A fix.' >"$work/crate/src/lib.rs"
expect 0 '1 passed' run --seed 7 seeded
table_has '| seeded | seeded |'
table_has '| a | passes† |'
table_has $'2 passed, 2 partial, 0 failed, 1 skipped, 4 not run.\nResults of an earlier commit, marked †: 4, of'
for changed in charts/a/values.yaml deploy/a.yaml crate/proto/a.proto scripts/other.sh; do
  expect 0 '1 passed' run a/passes
  install -D "$work/Cargo.toml" "$work/$changed"
  expect 0 '1 passed' run --seed 7 seeded
  table_has '| a | passes† |'
done

expect 0 '1 skipped' run --skip 'no such machine' hangs
table_has '| hangs |  |  |  | hangs (no such machine) |'
expect 2 'must be one line' run --skip 'a|b' hangs
expect 2 'needs the names' run --skip reason --all

# A test's own script outdates only its result, until another script uses it.
echo "define own bash ''" >>"$work/scripts/tests/list.sh"
install <(echo true) "$work/scripts/tests/own.sh"
change_own_script() {
  expect 0 '2 passed' run own a/passes
  echo true >>"$work/scripts/tests/own.sh"
  expect 0 '1 passed' run --seed 7 seeded
  table_has '| own | own† |'
}
change_own_script
table_has '| a | passes |'
echo scripts/tests/own.sh >"$work/scripts/other.sh"
change_own_script
table_has '| a | passes† |'

# With --shipped, the server comes from intact release files, and never from --bin.
cat >>"$work/scripts/tests/list.sh" <<'LIST'
define serves 'keelson keelson-load' '' "$SERVER"
LIST
install -D <(echo false) "$work/built/keelson"
install <(echo true) "$work/built/keelson-load"
shipped=(run --bin "$work/built" --shipped "$work/files" serves a/passes)
expect 1 'has no release files' "${shipped[@]}"
table_has 'No test ran on the release files.'
mkdir "$work/files"
for name in keelson keelson-operator; do echo true | gzip >"$work/files/$name-1.2.3-linux-$(release_architecture).gz"; done
(cd "$work/files" && sha256sum ./*.gz >SHA256SUMS)
expect 0 '2 passed' "${shipped[@]}"
table_has '| serves | **serves** |'
table_has "The 1 in bold ran on the release files, whose keelson has a SHA-256 that starts with $(echo true | sha256sum | cut -c 1-12)."
echo : | gzip >"$work/files/keelson-1.2.3-linux-$(release_architecture).gz"
expect 1 'did NOT match' "${shipped[@]}"

# Publishing replaces only the table, however often it is repeated.
page=$work/docs/develop/testing.md
install -D -m 644 docs/develop/testing.md "$page"
expect 0 '' run --publish
expect 0 '' run --publish
expect 0 '' diff <(sed '1,/^<!-- results/d; /^<!-- end of results/,$d' "$page") <(echo; cat "$work/logs/results.md"; echo)
without_results() { sed '/^<!-- results/,/^<!-- end of results/d' "$1"; }
expect 0 '' diff <(without_results "$page") <(without_results docs/develop/testing.md)
expect 2 'has no results' run --logs "$work/none" --publish

# Another machine goes on from the published records: with their seed, and only with the tests that lack a success on these files.
cat >"$work/scripts/tests/list.sh" <<'LIST'
define first bash '' test 7 =
arguments "$FIRST_SEED"
define serves keelson '' "$SERVER"
define fails-once bash '' bash -c 'test "$0" = 7 && ! mkdir once'
arguments "$FIRST_SEED"
LIST
ship() {
  for name in keelson keelson-operator; do echo "$1" | gzip >"$work/files/$name-1.2.3-linux-$(release_architecture).gz"; done
  (cd "$work/files" && sha256sum ./*.gz >SHA256SUMS)
}
resume_elsewhere() { rm -r "$work/logs" && run --bin "$work/built" --shipped "$work/files" --resume "$@"; }
ship true
expect 1 $'0 had succeeded before\n2 passed, 1 failed' resume_elsewhere --seed 7
expect 0 $'2 had succeeded before\n1 passed, 0 failed' resume_elsewhere
expect 0 $'3 had succeeded before\n0 passed' resume_elsewhere
expect 0 '3 passed, 0 partial, 0 failed' cat "$page"
ship :
expect 0 $'2 had succeeded before\n1 passed' resume_elsewhere
echo '// Another fix.' >"$work/crate/src/lib.rs"
expect 0 $'0 had succeeded before\n3 passed' resume_elsewhere --seed 7
# A long form counts for the usual one, but not the reverse.
expect 0 $'0 had succeeded before\n1 passed' resume_elsewhere --long first
expect 0 $'1 had succeeded before\n0 passed' resume_elsewhere first

echo 'no markers' >"$page"
expect 2 'must have the line' run --publish

printf '#[test]\n#[ignore = "slow"]\nfn takes_long() {}\n' >"$work/slow.rs"
expect 0 '' "$work/scripts/checks/ignored-tests.sh"
mkdir "$work/examples" && cp "$work/slow.rs" "$work/examples"
expect 2 'no tier runs the tests in ./examples/slow.rs' "$work/scripts/checks/ignored-tests.sh"
rm -r "$work/examples"
sed -i 's/"slow"/"takes minutes"/' "$work/slow.rs"
expect 2 'nothing runs the ignored test takes_long' "$work/scripts/checks/ignored-tests.sh"
echo "define slow cargo '' cargo test takes_long -- --ignored" >>"$work/scripts/tests/list.sh"
expect 0 '' "$work/scripts/checks/ignored-tests.sh"

. scripts/tests/etcd-verdicts.sh
verdicts() { check_verdicts <(printf '%s\n' "$@"); }
listed=$(listed_failures | sed -n 1p) || reject "compatibility.md has no table of failed tests"
expect 0 '1 passed, 1 failed, 1 skipped' verdicts 'PASS TestA' 'SKIP TestB' "TIMEOUT $listed"
expect 1 'does not list it' verdicts 'PASS TestA' "FAIL ${listed}Too"
expect 1 'lists it' verdicts "PASS $listed"
expect 1 '0 passed' verdicts 'SKIP TestA'
