#!/usr/bin/env bash
# test-long.sh [list|STAGE…]: runs stages of `make test-long`, or all. The workflows make a job of each that `list` prints.
set -euo pipefail
cd "$(dirname "$0")/.."

# Each row has a stage, the subjects that it needs, and its command. A stage that outgrows $limit must be split.
table() {
	cat <<'END'
fuzzers               -                       fuzzers
deploys               -                       deploys
life-1                -                       life 1 500
life-2                -                       life 501 1000
frequent-backups      -                       frequent_backups
mounts                -                       mounts
racing-units          -                       racing_units
racing-host           onehost                 racing_host
racing-swarms         builds,engineapi,gateway,nodes,roles,services,stacks racing_swarms
other-builds          nodes                   other_builds
many-files            onehost                 many_files
nemesis               nemesis                 nemesis
endpoints             networking              endpoints
incidents             incidents               long Incidents -parallel 8
requests              networking              long NoRequestIsLost
ledger                upgrades                long Ledger.*
availability          availability            long Availability
lost-servers-1        availability            long MoreLostServers/^[ab]$ -parallel 2
lost-servers-2        availability            long MoreLostServers/^[cd]$ -parallel 2
lost-servers-3        availability            long MoreLostServers/^[ef]$ -parallel 2
upgrade-0.1           upgrades                upgrade 0adf334
upgrade-0.2           upgrades                upgrade cd4ab64
upgrade-1.0           upgrades                upgrade 7109e26
upgrade-1.1           upgrades                upgrade da96f4e
upgrade-1.2           upgrades                upgrade 5fca8bc
upgrade-1.3           upgrades                upgrade 2af86d4
values-of-1.3         upgrades                values_of_1_3
upgrade-1.4           upgrades                upgrade 71eca1e
servers               nodes,upgrades          servers
gateway               gateway                 long ForwardAuth|GatewayLosesNoRequest|LocalCAStaysOnManagers|ScalingWithCPU
readiness             gateway                 long BrokenPagesMeetNoVisitor|TheExitCodeSaysWhetherASiteWorks
entry                 gateway                 long EntryFollowsTheWorkingNodes
traefik               gateway                 long GatewayAnswersAsTraefik|GatewayTakesOverFromTraefik
clouds                manual,networking       long Tutorial|UnderlayBetweenClouds|RenumberIngress
images                builds,engineapi        long Dockerfiles|DaemonKilledMidTransfer|RegistryFollowsItsHost|AHostInAContainer
plugins               data                    long ManagedPlugins|CSIPluginOutage
targets               data                    long BadBackupTargets|BackupRestoreLoadsADump
dashboard             operations              long Dashboard|DashboardSetsApplicationsUp
databases             data                    databases
commands              data                    long OrdinaryCommandsKeepEveryRow|ATargetHasOneOwner
power-cuts            data                    long PowerCutsLoseNoData
standbys              data                    long ServersAreLostAtAnyMoment
full-disks            builds                  long DisksNeverFill
large-volumes         data                    long LargeVolumesOnExt4
applications          stacks                  applications
programs              stacks                  programs
projects              projects                projects
pushes                gitdeploys              long .* -skip AMonthOfCommits
month                 gitdeploys              long AMonthOfCommits
roles                 roles                   long GeneratedRequests|RandomCommandsKeepASeal
both-clients          services                long .*Tutorial
migration-debian-12   migration               migration bookworm
migration-debian-13   migration               migration trixie
migration-classic     migration               migration forky classic
migration-containerd  migration               migration forky containerd
END
}
limit=50m # of a stage's tests, which leaves ten minutes of an hour to prepare them

names() { table | cut -d' ' -f1; }
if [ "${1:-}" = list ]; then
	names
	exit
fi
. scripts/stages.sh

# The gate has fixed seeds. These stages look for new faults.
export SKEP_SEED=${SKEP_SEED:-$SRANDOM}

# need_everything refuses a machine on which tests would be skipped for what no target can install.
need_everything() {
	local commit
	command -v micromamba >/dev/null || refuse "This run allows no skipped test, and micromamba is not installed. See CONTRIBUTING.md."
	while read -r commit; do
		git cat-file -e "$commit^{commit}" 2>/dev/null ||
			refuse "This run allows no skipped test, and the git history lacks the release $commit. Use a full clone."
	done <test/hosts/fixtures/releases/testdata/commits
}

# on_hosts PATTERN[/SUBTESTS] ARGUMENT…: runs tests of the stage's subjects. The pattern is for their names after "Test".
on_hosts() {
	local tests=${1%%/*}
	gotest -count=1 -p 32 -timeout $limit -run "^Test($tests)\$${1#"$tests"}" "${@:2}" "${subjects[@]/#/./test/hosts/}"
}

long() { SKEP_LONG=1 on_hosts "$@"; }

# build_release COMMIT builds a release before the tests do, since they have no network for its modules.
build_release() {
	local commit
	commit=$(git rev-parse "$1")
	scripts/build-release.sh "$commit" "$PWD/.cache/releases/skep-$commit"
}

upgrade() {
	build_release "$1"
	long "Upgrade/$1"
	[ "$1" != 7109e26 ] || long VirtualIPsFollowTasksAfterUpgrade
}

values_of_1_3() {
	build_release 2af86d4
	long UpgradeKeepsValuesAndSettings
}

servers() {
	build_release 7109e26
	build_release 5fca8bc
	long 'SwarmGrowsFromOneServer|SwarmUpgrade'
}

# The next four stages have images that `make test-hosts` does not need. The tests have no network to build them.
databases() {
	images/build.sh postgres-17
	long 'DatabasesSurviveBackupsAndMoves|AMajorUpgradeOfPostgreSQL'
}

applications() {
	images/build.sh gitea prometheus
	long 'ComposeApplications|WordPress|ExportsRun'
}

programs() {
	images/build.sh rabbitmq django dokuwiki postgres php
	long ProgramsLoseNothing
}

projects() {
	scripts/generate-projects.sh
	long GeneratedProjects
}

deploys() { SKEP_SEEDS=1000 gotest -count=1 -timeout $limit -run '^TestAnyMixOfDeploys' ./test/scenarios; }

# life FIRST LAST plays the lives with these seeds. A process grows with its lives, so each plays 50.
life() {
	for seed in $(seq "$1" 50 "$2"); do
		SKEP_SEED=$seed SKEP_SEEDS=50 gotest -count=1 -timeout $limit -run '^TestTheLifeOfAStack$' ./test/scenarios
	done
}

mounts() { SKEP_SEEDS=200 gotest -count=1 -timeout $limit -run '^TestNoMountOfAComposeProject' ./test/scenarios; }

frequent_backups() { SKEP_LONG=1 gotest -count=1 -timeout $limit -run '^TestFrequentBackupsDoNotPileUp$' ./internal/sim/durability; }

nemesis() { SKEP_NEMESIS=${TIME:-10m} long Nemesis -timeout 0; }

endpoints() { SKEP_CHANGES=100 long NoStaleEndpoints; }

many_files() { SKEP_LONG=1 gotest -count=1 -timeout 30m -run '^TestAMillionFiles$' ./internal/node/volume/transfer; }

# fuzzers runs each fuzzer for $FUZZTIME. Go saves an input that fails in the package's testdata.
fuzzers() {
	local file name tags code=0
	while IFS=: read -r file name; do
		tags=grpcnotrace$(sed -n 's|^//go:build root$|,root|p' "$file") # without its tag, Go finds no fuzzer and succeeds
		go test -tags "$tags" -vet=off -run '^$' -fuzz "^$name\$" -fuzztime "${FUZZTIME:-30s}" "${file%/*}" | grep -v '^fuzz: ' || code=1
	done < <(grep -roP --include='*_test.go' '^func \KFuzz\w+' ./cmd ./internal ./test)
	return $code
}

racing_units() {
	local packages
	mapfile -t packages < <(raceable_packages)
	CGO_ENABLED=1 gotest -short -race "${packages[@]}"
}

# racing_host skips the package build, because a test cannot ignore BuildKit's own races. racing_swarms covers it.
racing_host() {
	local packages
	mapfile -t packages < <(root_packages | grep -v /internal/node/build$)
	CGO_ENABLED=1 gotest -race -count=1 -timeout 30m "${packages[@]}"
}

# racing_swarms runs tests on hosts whose daemons have the race detector. A daemon reports a race in a file and goes on.
racing_swarms() {
	local tests='Access|Build|ConcurrentWrites|DailyCommands|Gateway|NodeFailures|Services|Stack|TasksOnOtherNodes' code=0
	# BuildKit's own races: on a flag that is only ever set to true, and on the times that its progress shows.
	local known='withResolveCache..ResolveImageConfig|Solver..connectProgressFromState'
	local dir=$PWD/.cache/race
	mkdir -p "$dir"
	cp bin/skep "$dir"
	CGO_ENABLED=1 go build -race -o "$dir/skepd" ./cmd/skep
	SKEP_BIN=$dir/skep GORACE="$GORACE exitcode=0 log_path=$work/race" \
		on_hosts "$tests" -parallel 3 || code=$?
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

# migration SUITE [STORE] moves the Docker of a Debian suite: with all interruptions, or else with that image store.
migration() {
	bench/peer.sh "$(realpath -m ".cache/clients/docker-$1")" docker "$1"
	if [ $# = 1 ]; then
		SKEP_DOCKER=$1 long 'Migrate.*'
	else
		SKEP_DOCKER=$1 SKEP_DOCKER_STORE=$2 on_hosts 'Migrate.*'
	fi
}

# other_builds tests the embedded programs of the other architecture, the desktop clients and `go install`.
other_builds() {
	local other=arm64
	[ "$(go env GOHOSTARCH)" != arm64 ] || other=amd64
	submake runtime GOARCH=$other
	gotest -count=1 ./internal/embedded
	GOOS=darwin go vet ./cmd/desktop
	GOOS=windows go vet ./cmd/desktop
	long GoInstall
}

read -ra stages <<<"${*:-$(names | xargs)}"
for name in "${stages[@]}"; do
	grep -qxF "$name" <(names) || refuse "There is no stage $name. STAGES takes: $(names | xargs)"
done
for name in "${stages[@]}"; do
	read -ra row < <(table | grep "^$name ")
	IFS=, read -ra subjects <<<"${row[1]}"
	if [ "${row[1]}" != - ]; then
		need_everything
		prepare "${subjects[@]}"
	fi
	SKEP_STRICT=1 stage "$name" "${row[@]:2}"
done
