#!/usr/bin/env bash
# Plays the control plane through faults (docs/internals/testing.md). SEED=n plays that seed
# of each simulation again and tells what happened; SEEDS=n plays so many, and a
# twentieth as many with whole hosts, but at least 8.
set -euo pipefail
cd "$(dirname "$0")/.."
export GOGC=${GOGC:-400} # a seed needs little memory and is soon over

if [ -n "${SEED:-}" ]; then
	go test -vet=off -count=1 -timeout 0 -v -run '^TestChaos$' ./internal/sim -seed "$SEED"
	go test -vet=off -count=1 -timeout 0 -v ./internal/sim/durability -seed "$SEED"
	exec go test -vet=off -count=1 -timeout 0 -v -run '^TestHoursOfFaults$' ./internal/sim/hosts -seed "$SEED"
fi
seeds=${SEEDS:-1000}
hosts=$((seeds > 160 ? seeds / 20 : 8))
go test -vet=off -count=1 -timeout 0 -run '^TestChaos$' ./internal/sim -seeds "$seeds"
go test -vet=off -count=1 -timeout 0 -run '^TestHoursOfFaults$' ./internal/sim/hosts -seeds "$hosts"
go test -vet=off -count=1 -timeout 0 ./internal/sim/durability -seeds "$seeds"
