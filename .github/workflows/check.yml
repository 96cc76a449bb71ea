name: check
on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # packages.yml runs this before it signs anything
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-24.04 # includes shellcheck and the race detector's C compiler
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the version number counts the commits
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27" # as in packages.yml
          check-latest: true
      - run: make lint
      - run: make test RACE=1
        if: ${{ !cancelled() }}
