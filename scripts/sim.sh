#!/usr/bin/env bash
# Plays the control plane through faults (docs/internals/testing.md). SEEDS=n plays so many new seeds, and a twentieth as
# many with whole hosts, but at least 8. SEEDS=fixed plays those of the gate. SEED=n plays one seed of each simulation
# again, and tells what happened.
set -euo pipefail
cd "$(dirname "$0")/.."
export GOGC=${GOGC:-400} # a seed needs little memory and is soon over

# play COUNT PACKAGE PATTERN
play() { SKEP_SEEDS=$1 go test -vet=off -count=1 -timeout 0 ${SEED:+-v} -run "$3" "$2"; }

seeds=${SEEDS:-1000}
if [ -n "${SEED:-}" ]; then
	export SKEP_SEED=$SEED
	seeds=1 hosts=1
elif [ "$seeds" = fixed ]; then
	seeds=100 hosts=8
else
	export SKEP_SEED=$SRANDOM
	hosts=$((seeds > 160 ? seeds / 20 : 8))
	echo "The seeds begin with $SKEP_SEED."
fi

play "$seeds" ./internal/sim '^TestChaos$'
play "$hosts" ./internal/sim/hosts '^TestHoursOfFaults$'
play "$seeds" ./internal/sim/durability .
