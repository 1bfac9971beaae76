name: Long tests
on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        target: [test-long, sim, vuln]
    uses: ./.github/workflows/checks.yml
    with:
      target: ${{ matrix.target }}
