# shellcheck shell=bash
# What test.sh and test-long.sh share: stages, the call of `go test`, and the summary at the end.

work=$(mktemp -d) running=start began=0 isolate=()
trap finish EXIT
trap 'exit 130' INT TERM
export GORACE=atexit_sleep_ms=0 # or each program with the race detector waits a second at its end

refuse() {
	echo "$1" >&2
	exit 1
}

# stage NAME COMMAND…: runs a command and records its time.
stage() {
	running=$1 began=$SECONDS
	echo "== $1"
	"${@:2}"
	record "$((SECONDS - began))" "$running"
}

record() { printf '%4d:%02d  %s\n' "$(($1 / 60))" "$(($1 % 60))" "$2" >>"$work/stages"; }

finish() {
	local code=$?
	set +e
	case $code in
	0) slowest ;;
	130) record "$((SECONDS - began))" "$running: interrupted" ;;
	*) record "$((SECONDS - began))" "$running: FAILED" ;;
	esac
	record $SECONDS total
	printf '\nStages, in minutes:\n'
	cat "$work/stages"
	summary || code=1
	[ $code = 0 ] || echo "FAILED in the stage '$running'${SKEP_SEED:+, with SKEP_SEED=$SKEP_SEED}" >&2
	rm -rf "$work"
	exit $code
}

# slowest prints the twenty slowest tests, without the subtests of one that it has printed.
slowest() {
	compgen -G "$work/*.json" >/dev/null || return 0
	printf '\nThe slowest tests:\n'
	cat "$work"/*.json | "$work/gotestsum" tool slowest --threshold 1s | awk '{
		sub("github.com/skep-dev/skep/", ""); split($2, name, "/")
		if (!(($1 " " name[1]) in printed) && n++ < 20) printf "%10s  %s %s\n", $3, $1, $2
		printed[$1 " " $2]
	}'
}

# summary [-brief] prints the tests that no stage has run, and the counts.
# shellcheck disable=SC2120 # test.sh passes the flag
summary() {
	compgen -G "$work/*.json" >/dev/null || return 0
	echo
	cat "$work"/*.json | go run ./test/summary "$@"
}

# gotest ARGUMENT…: go test, which prints a line for each package and the output of failed tests. It leaves vet to
# `make lint`, since vet would parse every dependency a second time.
gotest() {
	# `go tool` ignores the flags in GOFLAGS, and would compile the standard library a second time.
	if [ ! -x "$work/gotestsum" ]; then
		go -C test/tools build -buildvcs=false -ldflags=-s -o "$work" gotest.tools/gotestsum || return
	fi
	"${isolate[@]}" "$work/gotestsum" --format pkgname --format-hide-empty-pkg --hide-summary skipped \
		--jsonfile "$(mktemp "$work/XXXX.json")" -- -vet=off "$@"
}

# submake TARGET…: make, without its messages about directories.
submake() { make --no-print-directory "$@"; }

# with_root_tests makes later go commands include the tests that have the build tag root.
with_root_tests() { export GOFLAGS="$GOFLAGS -tags=grpcnotrace,root"; }

# unit_packages prints the packages that have tests which need only Go.
unit_packages() {
	go list -tags=grpcnotrace -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...
}

# raceable_packages leaves out the tests that only read the source, and the simulations: the race detector itself
# crashes now and then on the thousands of timers of a synctest bubble (golang/go#78156).
raceable_packages() { unit_packages | grep -Ev '/test/(architecture|surface|scenarios)$|/internal/sim'; }

# root_packages prints the packages that have tests which need one host: root, the built programs or Debian's.
root_packages() {
	grep -rlE --include='*_test.go' '^//go:build root|testenv\.Missing|StartKnot|\bembedded(\.[A-Z]|$)' \
		./cmd ./internal ./test/packages | xargs dirname | sort -u
}

# prepare SUBJECT… installs and builds what the tests of these subjects need. Later tests run in namespaces of their own,
# unless their machines are to be kept.
prepare() {
	[ "$(id -u)" = 0 ] || refuse "These tests run containers and need root. 'make test' does not."
	stage preparation scripts/prepare.sh "$@"
	with_root_tests
	go list -deps -test ./... >/dev/null # downloads the modules, since the tests have no network
	go -C packaging list -deps tool ./... >/dev/null
	[ -n "${SKEP_KEEP:-}" ] || isolate=(scripts/isolate.sh "$work")
}
