#!/usr/bin/env bash
# test.sh quick|check|all|one|long: runs the stages of a target of the Makefile, the cheapest first, until one fails.
# It ends with the slowest tests, the time of each stage and the tests that were skipped. docs/internals/testing.md
# describes the targets.
set -euo pipefail
cd "$(dirname "$0")/.."

refuse() {
	echo "$1" >&2
	exit 1
}

need_root() { [ "$(id -u)" = 0 ] || refuse "These tests run containers and need root. 'make quick' and 'make check' do not."; }

# need_everything refuses a machine on which tests would be skipped for what no target can install.
need_everything() {
	local commit
	command -v micromamba >/dev/null || refuse "This run allows no skipped test, and micromamba is not installed. See CONTRIBUTING.md."
	while read -r commit; do
		git cat-file -e "$commit^{commit}" 2>/dev/null ||
			refuse "This run allows no skipped test, and the git history lacks the release $commit. Use a full clone."
	done <test/hosts/fixtures/releases/testdata/commits
}

# The functions that `make test-long` calls, unless $STAGES names some of them.
long_stages='racing_swarms reference_application endpoints servers incidents data applications pushes disks migration'
long_stages+=' many_files roles_and_services racing_host other_builds long_nemesis availability'
for name in ${STAGES:-}; do
	[[ $1 = long && " $long_stages " = *" $name "* ]] || refuse "STAGES is for make test-long, and takes: $long_stages"
done

case $1 in
all | long) need_root ;;&
long) export SKEP_STRICT=1 ;;&
all | long) [ -z "${SKEP_STRICT:-}" ] || need_everything ;;
one) [ -n "${T:-}" ] || refuse "Name a test: make test-one T=TestStack" ;;
esac

work=$(mktemp -d) running=start began=0
trap finish EXIT
trap 'exit 130' INT TERM
export GORACE=atexit_sleep_ms=0 # or each program with the race detector waits a second at its end

# stage NAME COMMAND…: runs a command and records its time.
stage() {
	running=$1 began=$SECONDS
	echo "== $1"
	"${@:2}"
	record "$((SECONDS - began))" "$running"
}

record() { printf '%4d:%02d  %s\n' "$(($1 / 60))" "$(($1 % 60))" "$2" >>"$work/stages"; }

finish() {
	local code=$? left
	set +e
	case $code in
	0) slowest ;;
	130) record "$((SECONDS - began))" "$running: interrupted" ;;
	*) record "$((SECONDS - began))" "$running: FAILED" ;;
	esac
	record $SECONDS total
	printf '\nStages, in minutes:\n'
	cat "$work/stages"
	if [ -f "$work/inventory" ]; then
		left=$(scripts/inventory.sh | comm -13 "$work/inventory" -)
		if [ -n "$left" ]; then
			printf '\nThe tests left this on the machine:\n%s\n' "$left" >&2
			code=1
		else
			printf '\nNothing left on the machine.\n'
		fi
	fi
	[ $code != 0 ] || skipped || code=1
	rm -rf "$work"
	exit $code
}

# slowest prints the twenty slowest tests, without the subtests of one that it has printed.
slowest() {
	compgen -G "$work/*.json" >/dev/null || return 0
	printf '\nThe slowest tests:\n'
	cat "$work"/*.json | gotestsum tool slowest --threshold 1s | awk '{
		sub("github.com/skep-dev/skep/", ""); split($2, name, "/")
		if (!(($1 " " name[1]) in printed) && n++ < 20) printf "%10s  %s %s\n", $3, $1, $2
		printed[$1 " " $2]
	}'
}

# skipped prints the tests that no stage has run, with their reasons.
skipped() {
	compgen -G "$work/*.json" >/dev/null || return 0
	echo
	cat "$work"/*.json | go run ./test/skips
}

gotestsum() { "$(go -C test/tools tool -n gotestsum)" "$@"; }

# gotest ARGUMENT…: go test, which prints a line for each package and the output of failed tests.
gotest() {
	gotestsum --format pkgname --format-hide-empty-pkg --hide-summary skipped \
		--jsonfile "$(mktemp "$work/XXXX.json")" -- "$@"
}

# on_hosts ARGUMENT…: go test for the packages below test/hosts. All start at once, since the harness limits how many of
# their tests run.
on_hosts() { gotest -count=1 -p 32 "$@" ./test/hosts/...; }

# submake TARGET…: make, without its messages about directories.
submake() { make --no-print-directory "$@"; }

vet() {
	go vet ./...
	go -C packaging vet ./...
	go -C bench vet ./...
}

staticcheck() {
	go tool staticcheck ./...
	env -C bench "$(go tool -n staticcheck)" ./...
}

lint() {
	stage format scripts/lint.sh format
	stage shellcheck scripts/lint.sh scripts
	stage JavaScript scripts/lint.sh javascript
	stage workflows scripts/lint.sh workflows
	stage vet vet
	stage staticcheck staticcheck
}

# unit runs the tests that need no root. The race detector itself crashes now and then on the thousands of timers of
# a synctest bubble (golang/go#78156), so the simulations run without it, as do the tests that only read the source.
unit() {
	local packages
	mapfile -t packages < <(go list ./... | grep -Ev '/test/(architecture|surface)$|/internal/sim')
	stage 'runtime parts' submake runtime
	stage 'structure, simulations' gotest -short ./test/architecture ./test/surface ./internal/sim/...
	stage 'tables of the benchmarks' go -C bench test ./...
	CGO_ENABLED=1 stage 'tests without root, -race' gotest -short -race "${packages[@]}"
}

# root_packages prints the packages whose tests need root or the built programs, and one host only.
root_packages() {
	go list -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' ./... |
		awk '/internal\/testenv|\/namespacetest/ && $1 !~ /test\/(hosts|transcripts)(\/|$)/ {print $1}'
}

one_host() {
	local packages
	mapfile -t packages < <(root_packages)
	gotest -count=1 -timeout 20m "${packages[@]}"
}

# racing_host skips the package build, because a test cannot ignore BuildKit's own races. racing_swarms covers it.
racing_host() {
	local packages
	mapfile -t packages < <(root_packages | grep -v /internal/node/build$)
	CGO_ENABLED=1 gotest -race -count=1 -timeout 30m "${packages[@]}"
}

# prepare builds what the tests on real parts use, unless it is up to date.
prepare() {
	stage programs submake build
	stage images submake --assume-old=build images
	stage clients scripts/build-clients.sh
	stage 'programs of conda-forge' scripts/conda-programs.sh
	stage "Debian 12's Docker" unpack_docker bookworm
}

unpack_docker() { bench/peer.sh "$(realpath -m ".cache/clients/docker-$1")" docker "$1"; }

# migration moves the Docker of Debian 12 and of Debian 13 with all interruptions, and that of Debian testing with each
# of its image stores.
migration() {
	unpack_docker trixie
	unpack_docker forky
	for suite in bookworm trixie; do SKEP_LONG=1 SKEP_DOCKER=$suite migrate_tests; done
	for store in classic containerd; do SKEP_DOCKER=forky SKEP_DOCKER_STORE=$store migrate_tests; done
}

migrate_tests() { gotest -count=1 -timeout 40m -run '^TestMigrate' ./test/hosts/migration; }

# set_up installs Debian's packages. It also links the parts of .cache that take minutes to build, and do not change
# with the sources of skep, to a directory that all clones of the user share.
set_up() {
	local shared=${XDG_CACHE_HOME:-$HOME/.cache}/skep dir
	stage packages scripts/deps.sh test
	for dir in clients images releases; do
		mkdir -p .cache "$shared/$dir"
		[ -e .cache/$dir ] || ln -sfn "$shared/$dir" .cache/$dir
	done
}

# watch_machine makes the run fail if the tests after it leave something on the machine.
watch_machine() {
	local fleet
	for fleet in /var/lib/skep-test-*; do # of a run that was killed; the name ends with its process
		[ ! -d "$fleet" ] || [ -d "/proc/${fleet##*-}" ] || SKEP_MACHINES=$fleet bin/skep machine rm -f --all
	done
	scripts/inventory.sh >"$work/inventory"
}

# racing_swarms runs tests on hosts whose daemons have the race detector. A daemon reports a race in a file and goes on.
racing_swarms() {
	local tests='Access|Build|ConcurrentWrites|Gateway|Hooks|NodeFailures|Services|Stack|TasksOnOtherNodes' code=0
	# BuildKit's own races: on a flag that is only ever set to true, and on the times that its progress shows.
	local known='withResolveCache..ResolveImageConfig|Solver..connectProgressFromState'
	local dir=$PWD/.cache/race
	mkdir -p "$dir"
	cp bin/skep "$dir"
	CGO_ENABLED=1 go build -race -o "$dir/skepd" ./cmd/skep
	SKEP_BIN=$dir/skep GORACE="$GORACE exitcode=0 log_path=$work/race" \
		on_hosts -timeout 30m -parallel 3 -run "^Test($tests)\$" || code=$?
	# A report begins with the two accesses, each with its stack, innermost function first.
	find "$work" -name 'race.*' -exec cat {} + | awk -v known="$known" '
		/^WARNING: DATA RACE/ {report = ""; ours = 1}
		{report = report $0 "\n"; depth++}
		/ at 0x.* by / {depth = 0}
		depth <= 3 && $0 ~ known {ours = 0}
		/^======/ && ours {printf "%s", report; found = 1; ours = 0}
		END {exit found}'
	return $code
}

# beside FIRST FUNCTION…: calls functions in turn while the function FIRST runs, which mostly waits. It judges delays,
# so they have a lower priority. The pipe carries nothing: unlike &, it lets Ctrl-C reach both.
beside() {
	"$1" >&3 | {
		renice -n 5 -p $BASHPID >/dev/null
		for step in "${@:2}"; do "$step"; done
	}
} 3>&1

nemesis() { gotest -count=1 -timeout 0 -run '^TestNemesis$' ./test/hosts/nemesis; }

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
		go -C "$dir" test -v -count=1 -timeout 60m -run "^${1//\//\$/^}\$" . | tee -a "$work/output"
	done
	grep -qE -e "--- PASS: (${1// /_}) " "$work/output" || refuse "No test $1 has run in ${*:2}."
}

# one runs the test $T in each package that has it. It builds programs and images only for tests on real parts.
one() {
	local dirs
	mapfile -t dirs < <(packages_of "$T")
	[ ${#dirs[@]} != 0 ] || refuse "No package has a test $T."
	if [[ ${dirs[*]} != ./bench* ]] && go list -deps -test "${dirs[@]}" | grep '/internal/testenv$' >/dev/null && [ "$(id -u)" = 0 ]; then
		set_up
		prepare
	fi
	stage "$T" one_test "$T" "${dirs[@]}"
}

# other_builds tests the embedded programs of the other architecture, the desktop clients, `go install`, and the upgrades from all releases.
other_builds() {
	local other=arm64
	[ "$(go env GOHOSTARCH)" != arm64 ] || other=amd64
	submake runtime GOARCH=$other
	gotest -count=1 ./internal/embedded
	GOOS=darwin go vet ./cmd/desktop
	GOOS=windows go vet ./cmd/desktop
	SKEP_LONG=1 on_hosts -timeout 40m -run '^Test(Upgrade|GoInstall)$'
}

# reference_application takes the reference application through the full numbers of restarts and updates.
reference_application() {
	SKEP_LONG=1 on_hosts -timeout 30m -run '^Test(Ledger.*|NoRequestIsLost)$'
}

# servers grows a swarm through ssh, and upgrades swarms from 1.0.0.
servers() {
	local upgrades='SwarmUpgrade|(EncryptedNetworkDuring|GrepDuringAn|VirtualIPsFollowTasksAfter)Upgrade|LocalCAStaysOnManagers'
	SKEP_LONG=1 on_hosts -timeout 60m -run "^Test(SwarmGrowsFromOneServer|$upgrades)\$"
}

endpoints() { SKEP_CHANGES=100 on_hosts -timeout 30m -run '^TestNoStaleEndpoints$'; }

# data takes databases through twenty backups and moves, and cuts the power at every step.
data() {
	SKEP_LONG=1 on_hosts -timeout 90m -run '^Test(DatabasesSurviveBackupsAndMoves|OrdinaryCommandsKeepEveryRow|PowerCutsLoseNoData|ATargetHasOneOwner)$'
}

disks() { SKEP_LONG=1 on_hosts -timeout 60m -run '^Test(DisksNeverFill|LargeVolumesOnExt4)$'; }

many_files() { SKEP_LONG=1 gotest -count=1 -timeout 30m -run '^TestAMillionFiles$' ./internal/node/volume/transfer; }

roles_and_services() {
	SKEP_LONG=1 on_hosts -timeout 40m -run '^Test(GeneratedRequests|RandomCommandsKeepASeal|ChangesThatCannotWork|Schedules)$'
}

incidents() { SKEP_LONG=1 gotest -count=1 -timeout 30m -parallel 8 ./test/hosts/incidents; }

# availability takes a site on examples/postgres-ha through twenty rounds of faults, and replaces its servers. It
# judges the length of outages, so each swarm needs a core.
availability() { SKEP_LONG=1 gotest -count=1 -timeout 4h -parallel "$(nproc)" ./test/hosts/availability; }

long_nemesis() { SKEP_NEMESIS=${TIME:-10m} nemesis; }

pushes() { SKEP_LONG=1 gotest -count=1 -timeout 30m ./test/hosts/gitdeploys; }

applications() { SKEP_LONG=1 on_hosts -timeout 30m -run '^TestComposeApplications$'; }

case $1 in
quick)
	stage format scripts/lint.sh format
	stage vet vet
	stage 'tests without root' gotest -short ./...
	;;
check)
	stage packages scripts/deps.sh check
	lint
	unit
	;;
all)
	set_up
	lint
	unit
	prepare
	watch_machine
	stage transcripts gotest -count=1 -timeout 20m ./test/transcripts
	stage 'one host, nemesis' beside nemesis one_host
	stage 'several hosts' on_hosts -timeout 65m -skip '^TestNemesis$'
	;;
one) one ;;
long)
	set_up
	prepare
	watch_machine
	for name in ${STAGES:-$long_stages}; do stage "$name" "$name"; done
	;;
esac
