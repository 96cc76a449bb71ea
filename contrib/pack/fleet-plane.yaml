# The package fleet-plane, for nfpm. packages.sh runs nfpm in the directory that stage.sh has filled.
name: fleet-plane
description: |
  Control plane of fleet
  planed receives the checks of machines and keeps their signed orders. It never
  connects to a machine. depotd stores encrypted files and output for machines
  that no SSH reaches.
version: ${VERSION}
version_schema: none
arch: ${ARCH}
maintainer: ${MAINTAINER}
license: Apache-2.0
section: admin
scripts:
  postinstall: scripts/postinstall.sh
  preremove: scripts/preremove.sh
  postremove: scripts/postremove.sh
# The programs in share/fleet/notify need curl.
overrides:
  deb: {depends: [passwd], recommends: [curl]}
  rpm: {depends: [/usr/sbin/useradd], recommends: [/usr/bin/curl]}
# packages.sh appends the documents and manual pages.
contents:
  - {src: copyright, dst: /usr/share/doc/fleet-plane/copyright, packager: deb}
  - {src: share/bash-completion/completions/planed, dst: /usr/share/bash-completion/completions/planed}
  - {src: share/fish/vendor_completions.d/planed.fish, dst: /usr/share/fish/vendor_completions.d/planed.fish}
  - {src: share/zsh/site-functions/_planed, dst: /usr/share/zsh/vendor-completions/_planed, packager: deb}
  - {src: share/zsh/site-functions/_planed, dst: /usr/share/zsh/site-functions/_planed, packager: rpm}
  - {src: share/fleet, dst: /usr/share/fleet, type: tree}
  - {src: bin/planed, dst: /usr/bin/planed}
  - {src: lib/systemd/system/planed.service, dst: /usr/lib/systemd/system/planed.service}
  - {src: bin/depotd, dst: /usr/bin/depotd}
  - {src: lib/systemd/system/depotd.service, dst: /usr/lib/systemd/system/depotd.service}
