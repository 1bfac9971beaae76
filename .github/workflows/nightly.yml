name: Long tests
on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  stages:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(scripts/test-long.sh list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"
  long:
    needs: stages
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.stages.outputs.names) }}
    uses: ./.github/workflows/checks.yml
    with:
      command: make test-long STAGES=${{ matrix.stage }}
  other:
    strategy:
      fail-fast: false
      matrix:
        target: [sim, vuln]
    uses: ./.github/workflows/checks.yml
    with:
      command: make ${{ matrix.target }}
