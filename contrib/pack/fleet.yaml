# The package fleet, for nfpm. packages.sh runs nfpm in the directory that stage.sh has filled.
name: fleet
description: |
  Manage machines that accept no inbound connections
  fleet installs an agent on a machine once, over the SSH that you have. You
  then run commands and copy files over your own SSH, and leave signed orders
  for machines that are asleep or behind a NAT.
version: ${VERSION}
version_schema: none
arch: ${ARCH}
maintainer: ${MAINTAINER}
license: Apache-2.0
section: admin
overrides:
  deb: {recommends: [openssh-client]}
  rpm: {recommends: [openssh-clients]}
# packages.sh appends the documents and manual pages.
contents:
  - {src: copyright, dst: /usr/share/doc/fleet/copyright, packager: deb}
  - {src: share/bash-completion/completions/fleet, dst: /usr/share/bash-completion/completions/fleet}
  - {src: share/fish/vendor_completions.d/fleet.fish, dst: /usr/share/fish/vendor_completions.d/fleet.fish}
  - {src: share/zsh/site-functions/_fleet, dst: /usr/share/zsh/vendor-completions/_fleet, packager: deb}
  - {src: share/zsh/site-functions/_fleet, dst: /usr/share/zsh/site-functions/_fleet, packager: rpm}
  - {src: lib/fleet, dst: /usr/lib/fleet, type: tree}
  - {src: ../lib/fleet/fleet, dst: /usr/bin/fleet, type: symlink}
