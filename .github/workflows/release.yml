# CONTRIBUTING.md says how a release is made, and how the signing key is set up.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  tag: # fails in seconds, before the tests, if the tag cannot be released
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make check-tag
        env:
          TAG: ${{ github.ref_name }}
  test:
    needs: tag
    uses: ./.github/workflows/checks.yml
  long:
    needs: tag
    uses: ./.github/workflows/nightly.yml
  publish:
    needs: [test, long]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: golang:1.27-bookworm
    environment: release # only this job gets the signing key
    permissions:
      contents: write
    env:
      GIT_CONFIG_COUNT: "1" # the clone belongs to the runner's user
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make publish
        env:
          TAG: ${{ github.ref_name }}
          SIGNING_KEY_TEXT: ${{ secrets.SIGNING_KEY }}
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
