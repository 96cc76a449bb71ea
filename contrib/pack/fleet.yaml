# The package fleet, for nfpm. packages.sh runs nfpm in the directory that stage.sh has filled.
name: fleet
description: Manage machines that accept no inbound connections
version: ${VERSION}
version_schema: none
arch: ${ARCH}
maintainer: ${MAINTAINER}
license: Apache-2.0
section: admin
contents:
  - {src: share/doc/fleet, dst: /usr/share/doc/fleet, type: tree}
  - {src: share/bash-completion/completions/fleet, dst: /usr/share/bash-completion/completions/fleet}
  - {src: share/fish/vendor_completions.d/fleet.fish, dst: /usr/share/fish/vendor_completions.d/fleet.fish}
  - {src: share/zsh/site-functions/_fleet, dst: /usr/share/zsh/vendor-completions/_fleet, packager: deb}
  - {src: share/zsh/site-functions/_fleet, dst: /usr/share/zsh/site-functions/_fleet, packager: rpm}
  - {src: share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: share/man/man7/*, dst: /usr/share/man/man7/}
  - {src: lib/fleet, dst: /usr/lib/fleet, type: tree}
  - {src: ../lib/fleet/fleet, dst: /usr/bin/fleet, type: symlink}
overrides:
  deb: {recommends: [openssh-client]}
  rpm: {recommends: [openssh-clients]}
