name: packages
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  check:
    uses: ./.github/workflows/check.yml
  packages:
    needs: check
    strategy:
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm] # deb and rpm files are for the system that builds them
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    environment: release
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the version number counts the commits
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27" # test.yml tests this version
          check-latest: true
          cache: false # a signed build trusts no cache
      - run: make test
      - run: make release VERSION="$GITHUB_REF_NAME" # git describe may choose a candidate's tag on the same commit
        env:
          FLEET_RELEASE_KEY: ${{ secrets.FLEET_RELEASE_KEY }}
          DOWNLOAD_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
      - name: keep only the native packages, so that the archives and the formula come from one job
        if: runner.arch != 'X64'
        run: find dist -type f ! -name '*.deb' ! -name '*.rpm' -delete
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ runner.arch }}
          path: dist/
          if-no-files-found: error
  publish: # the Homebrew formula points to the archives of this release
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: packages-*
          path: dist
          merge-multiple: true
      - name: sign one list of checksums for the files of both jobs
        working-directory: dist
        run: |
          sha256sum fleet* >SHA256SUMS
          rm SHA256SUMS.sig
          trap 'rm -f "$RUNNER_TEMP/key"' EXIT
          (umask 077; printf '%s\n' "$FLEET_RELEASE_KEY" >"$RUNNER_TEMP/key")
          ssh-keygen -q -Y sign -n fleet-packages -f "$RUNNER_TEMP/key" SHA256SUMS
        env:
          FLEET_RELEASE_KEY: ${{ secrets.FLEET_RELEASE_KEY }}
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes --prerelease="$PRERELEASE" dist/*
        env:
          PRERELEASE: ${{ contains(github.ref_name, '-') }} # as in v1.0.0-rc1
          GH_TOKEN: ${{ github.token }}
