#!/usr/bin/env bash
# test.sh unit|lint|race|hosts|one: runs the stages of a target of the Makefile until one fails.
# docs/internals/testing.md describes the targets.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/stages.sh

# compile_quickly makes later go commands, also those of tests, compile and link in less time. Only the standard library
# runs long enough to repay its inlining. The tag notfastpath skips a megabyte of code that only a benchmark imports.
compile_quickly() {
	export GOFLAGS="$GOFLAGS -tags=grpcnotrace,notfastpath '-gcflags=all=-l -dwarf=false' -gcflags=std=-dwarf=false"
	export GOGC=${GOGC:-400}
}

unit() {
	local packages code=0
	trap 'rm -rf "$work"' EXIT
	compile_quickly
	mapfile -t packages < <(unit_packages | tac) # the scenarios and simulations take longest, so they start first
	# The slowest tests wait for real timers, so more run at once than there are cores.
	# On two cores that also compile, the scenarios can take more than the ten minutes that Go allows.
	gotest -short -timeout 30m -p $(($(nproc) + 1)) -parallel 16 "${packages[@]}" || code=$?
	summary -brief
	echo "Not run: the tests that need root or more programs. Run them with: make test-hosts"
	return $code
}

vet() {
	go vet ./...
	go -C packaging vet ./...
	go -C bench vet ./...
}

staticcheck() {
	go tool staticcheck -tags grpcnotrace,root ./...
	env -C bench "$(go tool -n staticcheck)" ./...
}

lint() {
	stage packages scripts/deps.sh lint
	stage format scripts/lint.sh format
	stage 'style of new lines' scripts/lint.sh style
	stage shellcheck scripts/lint.sh scripts
	stage JavaScript scripts/lint.sh javascript
	stage Python scripts/lint.sh python
	stage workflows scripts/lint.sh workflows
	with_root_tests
	stage vet vet
	stage staticcheck staticcheck
	stage 'tables of the benchmarks' go -C bench test ./...
	stage 'tests of the style check' go -C test/tools test -count=1 ./...
}

# race tests the packages of the daemon and the gateway that start goroutines or have locks. It leaves those that link
# BuildKit to test-long.sh, so that it is not compiled a second time.
race() {
	local packages
	mapfile -t packages < <(
		grep -rlE --include='*.go' --exclude='*_test.go' '^\s*go |\.Go\(|sync\.(RW)?Mutex' internal |
			xargs dirname | sed 's|.*|/&$|' | grep -f - <(raceable_packages) | grep -v /internal/client/ |
			xargs go list -f '{{.ImportPath}} {{.Deps}}' | awk '!/buildkit\/solver\/llbsolver/ {print $1}'
	)
	# These hash passwords or draw samples on one goroutine, which takes twenty times as long under the race detector.
	local serial='ASessionEndsWithItsPasswordOrItsTime|CodesGoOnlyToTheGatewayAndOpenNoDashboard|BurstsRarelyUndoAGoodDeploy'
	CGO_ENABLED=1 gotest -short -race -parallel 8 -skip "^Test($serial)\$" "${packages[@]}"
}

one_host() {
	local packages
	mapfile -t packages < <(root_packages)
	gotest -count=1 -timeout 20m "${packages[@]}"
}

hosts() {
	local subject subjects packages=()
	read -ra subjects <<<"${SUBJECT:-$(scripts/prepare.sh list | xargs)}"
	prepare "${subjects[@]}"
	for subject in "${subjects[@]}"; do
		[ ! -d "test/hosts/$subject" ] || packages+=("./test/hosts/$subject")
	done
	chosen() { [[ " ${subjects[*]} " = *" $1 "* ]]; }
	if chosen transcripts; then stage transcripts gotest -count=1 -timeout 20m ./test/transcripts; fi
	if chosen onehost; then stage 'one host' one_host; fi
	# All packages start at once, since the harness limits how many of their tests run.
	[ ${#packages[@]} = 0 ] || stage 'several hosts' gotest -count=1 -p 32 -timeout 65m "${packages[@]}"
}

# packages_of NAME prints the directories that have a test of that name, which may be followed by /SUBTEST. If $PKG
# is set, it looks only in and below that directory.
packages_of() {
	local below=${PKG:-bench cmd internal test}
	# shellcheck disable=SC2086 # a list
	grep -rlE --include='*_test.go' --exclude-dir=testdata "^func (${1%%/*})\(" ${below%/...} |
		xargs -r dirname | sort -u | sed -E 's|^(\./)?|./|'
}

# one_test NAME DIRECTORY…: runs a test, and fails also if it is skipped or does not exist.
one_test() {
	local dir
	for dir in "${@:2}"; do
		"${isolate[@]}" go -C "$dir" test -vet=off -v -count=1 -timeout 60m -run "^${1//\//\$/^}\$" . | tee -a "$work/output"
	done
	grep -qE -e "--- PASS: (${1// /_}) " "$work/output" || refuse "No test $1 has run in ${*:2}."
}

# one runs the test $T in each package that has it. For root, it first prepares the subjects of those packages.
one() {
	local dir dirs subjects=()
	[ -n "${T:-}" ] || refuse "Name a test: make test-one T=TestStack"
	mapfile -t dirs < <(packages_of "$T")
	[ ${#dirs[@]} != 0 ] || refuse "No package has a test $T."
	for dir in "${dirs[@]}"; do
		case $dir in
		./test/hosts/* | ./test/transcripts) subjects+=("${dir##*/}") ;;
		*) if [ "$(id -u)" = 0 ] && grep -qxF "$dir" <(root_packages); then subjects+=(onehost); fi ;;
		esac
	done
	if [ ${#subjects[@]} = 0 ]; then compile_quickly; else prepare "${subjects[@]}"; fi
	stage "$T" one_test "$T" "${dirs[@]}"
}

case $1 in
unit | lint | hosts | one) "$1" ;;
race) stage 'race detector' race ;;
esac
