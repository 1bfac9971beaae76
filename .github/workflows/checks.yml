# What .ci/run checks, for each change. The other workflows call this one.
name: Checks
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
    inputs:
      command:
        description: What to run instead
        type: string
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ inputs.command }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 120 # with empty caches
    # The tests need root on Debian 12. Containers cannot keep their layers on overlayfs, so two directories are volumes.
    container:
      image: golang:1.27-bookworm
      options: --privileged --cgroupns=host --init
      volumes: [/var/lib, /tmp]
    env:
      SKEP_STRICT: "1" # a test that lacks micromamba or the history fails
      COMMAND: ${{ inputs.command || '.ci/run' }}
      CACHES: |
        /go/pkg/mod
        ~/.cache/go-build
        ~/.cache/skep
      GIT_CONFIG_COUNT: "1" # the clone belongs to the runner's user
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests of upgrades build the earlier releases
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # Only .ci/run saves the cache. It compiles the most, and a copy for each job would exceed the repository's quota.
      - id: cache
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.CACHES }}
          key: go-${{ hashFiles('**/go.sum', 'images/**', 'scripts/**') }}
          restore-keys: go-
      - run: make deps && sh -c "$COMMAND"
      - if: ${{ !inputs.command && steps.cache.outputs.cache-hit != 'true' }}
        uses: actions/cache/save@v4
        with:
          path: ${{ env.CACHES }}
          key: ${{ steps.cache.outputs.cache-primary-key }}
