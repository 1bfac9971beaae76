# Bare `make` explains itself; every target works from a clean clone.
SHELL := /bin/bash
.DEFAULT_GOAL := help

# Programs read the engine's version as three plain numbers: the commit stands beside it.
VERSION ?= $(shell cat VERSION)
COMMIT  ?= $(shell git describe --always --dirty --exclude '*' 2>/dev/null || echo unknown)
BUILT   ?= $(shell git show -s --format=%cI 2>/dev/null)
BUILDKIT := $(shell sed -n 's|^\tgithub.com/moby/buildkit ||p' go.mod)
LDFLAGS := -s -w -X github.com/skep-dev/skep/internal/version.number=$(VERSION) -X github.com/skep-dev/skep/internal/version.commit=$(COMMIT) -X github.com/skep-dev/skep/internal/version.built=$(BUILT) -X github.com/moby/buildkit/version.Version=$(BUILDKIT)
# SIGNING_KEY is the SSH key that signs packages, with its public half in SIGNING_KEY.pub. The programs then trust that key.
ifdef SIGNING_KEY
# dash and zsh do not expand the tilde in SIGNING_KEY=~/FILE.
override SIGNING_KEY := $(patsubst ~/%,$(HOME)/%,$(SIGNING_KEY))
export SIGNING_KEY
LDFLAGS += -X github.com/skep-dev/skep/internal/client/hosts.releaseKey=$(or $(word 2,$(file <$(SIGNING_KEY).pub)),$(error $(SIGNING_KEY).pub is no SSH public key))
endif
IMAGES  ?= nginx busybox fuse3 redis-7.0 redis-8.0 cron dash haproxy mysql php postgres postgres-ha postgres-official postgres-official-17 python sqlite registry visualizer wordpress
FLEET   ?= /var/lib/skep-machines
# Programs are built into $(OUT): bin, or bin/ARCH if $GOARCH is not this machine's architecture.
OUT     ?= bin$(if $(filter-out $(shell go env GOHOSTARCH),$(GOARCH)),/$(GOARCH))
ARCHS   ?= amd64 arm64
DESKTOP ?= darwin_amd64 darwin_arm64 windows_amd64
DIST    ?= dist

# All targets compile with the same Go and the same settings, so that each finds in Go's cache what
# another compiled; only the tests that need no root are compiled without inlining. Whatever the
# environment says, it is no older Go than go.mod names.
flags := -trimpath -tags=grpcnotrace
export GOTOOLCHAIN := $(shell scripts/toolchain.sh)
export GOFLAGS := $(filter-out $(flags),$(GOFLAGS)) $(flags)
export CGO_ENABLED := 0

# The compiler and the linker take a seventh less CPU time if they collect their garbage less often.
build runtime packages: export GOGC ?= 400

.PHONY: help
help: ## Show the targets
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## Build bin/skep, the command line, and bin/skepd, which has the daemon; GOARCH=arm64: into bin/arm64
	@OUT=$(OUT) GO_LDFLAGS='$(LDFLAGS)' scripts/build.sh programs
	@echo $(COMMIT) >$(OUT)/commit

.PHONY: packages
packages: ## Build .deb, .rpm, .tar.gz, the image skep/skep and the desktop clients into dist/: ARCHS="amd64 arm64" DESKTOP=…
	@DIST=$(DIST) OUT=$(OUT) VERSION=$(VERSION) DESKTOP='$(DESKTOP)' LDFLAGS='$(LDFLAGS)' scripts/packages.sh $(ARCHS)

.PHONY: release
release: ## The signed packages of a release: SIGNING_KEY=FILE; fails if the program can reach a known vulnerability
	@[ -n "$(SIGNING_KEY)" ] || { echo "a release is signed: name an SSH key with SIGNING_KEY=FILE" >&2; exit 1; }
	@$(MAKE) --no-print-directory vuln
	@$(MAKE) --no-print-directory packages

.PHONY: check-tag
check-tag: ## Check that a tag fits VERSION and the changelog: TAG=v1.5.0
	@scripts/publish.sh check

.PHONY: publish
publish: ## Make the release of a tag and publish it on GitHub: TAG=v1.5.0 SIGNING_KEY=FILE
	@DIST=$(DIST) scripts/publish.sh

.PHONY: deps
deps: ## Install the packages a build needs, if they are missing
	@scripts/deps.sh

.PHONY: runtime
runtime: ## Build the runtime parts that are embedded: shim, runc, restic, whoami, registry, gateway, licences
	@scripts/build.sh runtime

.PHONY: demo
demo: ## Build skep, start five hosts here, and take a site and its database through a broken commit and a power cut, as root
	@SKEP_MACHINES=$(FLEET) scripts/demo.sh

.PHONY: demo-down
demo-down: ## Take the demo away again
	@[ ! -x bin/skep ] || { export SKEP_MACHINES=$(FLEET); bin/skep machine ls -q | sed 's/^/taking away /'; bin/skep machine rm -f --all; }

# These name missing packages and install none.
lint vuln reference: export INSTALL := no

.PHONY: test
test: ## The tests that need only Go: no root, and nothing is installed
	@scripts/test.sh unit

.PHONY: lint
lint: ## All linters; installs no package
	@scripts/test.sh lint

.PHONY: test-race
test-race: ## The concurrent packages under the race detector; needs gcc
	@scripts/test.sh race

.PHONY: check
check: test lint test-race ## test, lint and test-race

.PHONY: reference
reference: runtime ## Write docs/reference from the tables in the code
	@go run ./cmd/reference

.PHONY: test-hosts
test-hosts: ## The tests with real containers, as root; installs what they need: SUBJECT="stacks data", SUBJECT=list
	@$(if $(filter list,$(SUBJECT)),scripts/prepare.sh list,scripts/test.sh hosts)

.PHONY: test-one
test-one: ## One test of any package, after building what it needs: T=TestStack
	@scripts/test.sh one

.PHONY: test-long
test-long: ## Before a release, as root: long forms, older releases, fuzzers: STAGES="fuzzers nemesis", STAGES=list
	@scripts/test-long.sh $(STAGES)

.PHONY: sim
sim: ## The control plane on a fake clock, through faults: SEEDS=1000 new ones, SEEDS=fixed, or SEED=n again
	@SEED=$(SEED) SEEDS=$(SEEDS) scripts/sim.sh

.PHONY: test-vm
test-vm: build images ## Stock Debian guests in QEMU, as root: one alone (PART=one), three as a swarm (PART=swarm), two with encrypted networks (PART=crypt), one with Docker beside us (PART=ipvs), Debian 11 with its kernel 5.10 (PART=old), one for arm64 (PART=arm64), three through `node add` (PART=add), PostgreSQL on Debian 13 from this clone (PART=clone), an application on 1 GB (PART=small), three that their swarm reboots (PART=reboot), two from Docker and back (PART=migrate), the .deb in Debian 11 to 13 (PART=package)
	@scripts/deps.sh vm
	@test/vm/$(or $(PART),one).sh

.PHONY: nemesis
nemesis: build ## Break a swarm's hosts while it is used, as root: TIME=30m; SKEP_SEED replays a run
	@SKEP_LONG=1 SKEP_NEMESIS=$(or $(TIME),30m) go test -tags grpcnotrace,root -v -count=1 -timeout 0 -run '^TestNemesis$$' ./test/hosts/nemesis

.PHONY: dockerfiles
dockerfiles: build images ## What BuildKit's own daemon makes of the tests' Dockerfiles, recorded again
	@scripts/buildkit.sh .cache/buildkit
	@SKEP_LONG=1 go test -tags grpcnotrace,root -count=1 -run '^TestDockerfiles$$' ./test/hosts/builds -buildkit $(CURDIR)/.cache/buildkit

.PHONY: images
images: build ## Build the images of real software that the tests use, as root
	@scripts/deps.sh hosts
	@images/build.sh $(IMAGES)

.PHONY: bench
bench: ## Measure and write the tables of docs/reference/benchmarks.md and the README; NAME=scheduler measures one, NAME=list lists them
	@bench/run.sh $(NAME)

.PHONY: vuln
vuln: runtime ## Known vulnerabilities that the program can reach
	@scripts/vuln.sh

.PHONY: clean
clean: ## Remove what builds made
	rm -rf bin dist .cache
