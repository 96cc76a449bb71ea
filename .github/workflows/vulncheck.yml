name: vulncheck
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1"
permissions:
  contents: read
jobs:
  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the version number counts the commits
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27" # as in packages.yml, because the standard library is checked too
          check-latest: true
      - run: make vulncheck
