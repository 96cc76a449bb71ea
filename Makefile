# fleet: build, demo, test. `make help` lists the targets.

GO        ?= go
# Versions are compared when a machine is connected to, so that one without a
# tag before it counts its commits, as git describe does.
VERSION   ?= $(shell git describe --tags --match 'v*' --dirty 2>/dev/null || \
	echo 0.1.0-$$(git rev-list --count HEAD 2>/dev/null || echo 0)-g$$(git rev-parse --short HEAD 2>/dev/null || echo 0))
BIN       := bin
DIST      := dist
PREFIX    ?= /usr/local
CROSS     := .cache/cross
PLATFORMS := linux-amd64 linux-arm64 linux-arm darwin-amd64 darwin-arm64
CLI_PLATFORMS := linux-amd64 linux-arm64 darwin-amd64 darwin-arm64
# fleet setup brings planed and depotd to these.
SERVER_PLATFORMS := $(filter linux-amd64 linux-arm64,$(PLATFORMS))
NATIVE    := $(shell $(GO) env GOHOSTOS)-$(shell $(GO) env GOHOSTARCH)
NOTICES   := $(BIN)/THIRD_PARTY_NOTICES
SIGN_KEY  := $(or $(FLEET_SIGN_KEY),.keys/artifact-sign)
ifneq ($(filter -----BEGIN% LS0tLS1CRUdJT% b3BlbnNzaC1rZXk%,$(SIGN_KEY)),)
$(error FLEET_SIGN_KEY needs the path of a file, but has its content)
endif

export CGO_ENABLED = 0
# The first Raspberry Pi and the Pi Zero have an ARMv6.
export GOARM = 6
# The system that the current recipe builds for.
TARGET_OS = $(if $(filter artifact-% server-% cli-%,$@),$(word 2,$(subst -, ,$@)),$(shell $(GO) env GOOS))
# macOS grants access to the local network by a program's UUID, which the linker
# derives from Go's build ID. With -trimpath, that ID is reproducible.
LDFLAGS   = -s -w $(if $(filter darwin,$(TARGET_OS)),,-buildid=) -X main.version=$(VERSION)
# The command library's generator of manual pages costs every start a
# millisecond of init.
TAGS     := urfave_cli_no_docs
COMMA    := ,
# $(call BUILD,MORE) builds with more tags than TAGS. The linker drops the debug information, so the compiler need not
# write it. That, and fewer garbage collections in the compiler, save a quarter of the time.
# FLEET_INSTRUMENT comes from contrib/test/instrument.
BUILD     = $(if $(filter -race,$(FLEET_INSTRUMENT)),CGO_ENABLED=1 )GOGC=400 $(GO) build -tags $(TAGS)$(1) -trimpath -buildvcs=false -gcflags all=-dwarf=false $(FLEET_INSTRUMENT) -ldflags '$(LDFLAGS)'
# fleet-host trusts the key that signs the artifacts of this build.
SIGNER    = -ldflags '$(LDFLAGS) -X "main.artifactSigner=$(shell cut -d" " -f1,2 $(SIGN_KEY).pub 2>/dev/null)"'
# agentd speaks only HTTP/1.1, so it leaves out the code for HTTP/2.
NO_HTTP2 := nethttpomithttp2

.PHONY: help build planed-pkcs11 artifacts demo-packages demo recording test test-dir test-all test-releases test-portable test-32bit cover lint docs vulncheck bench load fuzz packages release install uninstall clean

help: ## list the targets
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 20

build: $(SIGN_KEY) ## build the programs for this machine into bin/
	@mkdir -p $(BIN) .cache/new
	GO='$(GO)' contrib/pack/notices.sh >.cache/new/notices
	@mv -f .cache/new/notices $(NOTICES)
	$(BUILD) -o .cache/new/ ./cmd/fleet ./cmd/planed ./cmd/depotd ./cmd/fleet-plugins
	$(BUILD) $(SIGNER) -o .cache/new/ ./cmd/fleet-host
	@mv -f .cache/new/fleet-* .cache/new/planed .cache/new/depotd $(BIN)/
	@mv -f .cache/new/fleet $(BIN)/
	$(BIN)/fleet-plugins lock $(BIN)

planed-pkcs11: ## build a planed that opens keys in PKCS #11 tokens; needs a C compiler
	@mkdir -p $(BIN)
	CGO_ENABLED=1 $(call BUILD,$(COMMA)pkcs11) -o $(BIN)/planed-pkcs11 ./cmd/planed

# The key that signs artifacts where FLEET_SIGN_KEY names no other.
.keys/artifact-sign:
	@command -v ssh-keygen >/dev/null || { echo "ssh-keygen is missing (Debian package openssh-client)" >&2; exit 1; }
	@mkdir -p -m 700 .keys
	ssh-keygen -q -t ed25519 -N '' -C fleet-artifacts -f $@

artifacts: build $(PLATFORMS:%=artifact-%) $(SERVER_PLATFORMS:%=server-%) ## build and sign what is installed on machines and servers

FOR_MACHINE = GOOS=$(word 1,$(subst -, ,$*)) GOARCH=$(word 2,$(subst -, ,$*)) $(call BUILD,$(COMMA)onmachine$(1)) -o $(CROSS)/$*/

PACK = $(BIN)/fleet-host artifact build --os $(word 1,$(subst -, ,$*)) --arch $(word 2,$(subst -, ,$*)) --as $(VERSION) --sign-key $(SIGN_KEY) --out $(BIN)/artifacts

# This costs no compilation, and lets fleet setup work after the quickest build.
artifact-$(NATIVE): $(addprefix server-,$(filter $(NATIVE),$(SERVER_PLATFORMS)))

artifact-%: build
	@mkdir -p $(CROSS)/$*
	$(FOR_MACHINE) ./cmd/agentd-shim ./cmd/fleet-plugins
	$(call FOR_MACHINE,$(COMMA)$(NO_HTTP2)) ./cmd/agentd
	@cp $(NOTICES) $(CROSS)/$*/
	$(PACK) $(CROSS)/$*

# bin/ already has the programs for this machine.
SERVER_DIR = $(if $(filter $(NATIVE),$*),$(BIN),$(CROSS)/server-$*)

server-%: build
	$(if $(filter $(NATIVE),$*),,GOOS=linux GOARCH=$(word 2,$(subst -, ,$*)) $(BUILD) -o $(SERVER_DIR)/ ./cmd/planed ./cmd/depotd && cp $(NOTICES) $(SERVER_DIR)/)
	$(PACK) $(SERVER_DIR) --server

FOR_PERSON = GOOS=$(word 1,$(subst -, ,$*)) GOARCH=$(word 2,$(subst -, ,$*)) $(BUILD) -o $(CROSS)/cli-$*/
OTHER_CLIS = $(filter-out $(NATIVE),$(CLI_PLATFORMS))

cli-%: build
	@mkdir -p $(CROSS)/cli-$*
	$(FOR_PERSON) ./cmd/fleet ./cmd/fleet-plugins
	$(FOR_PERSON) $(SIGNER) ./cmd/fleet-host
	$(BIN)/fleet-plugins lock $(CROSS)/cli-$*

packages: artifacts $(OTHER_CLIS:%=cli-%) ## build deb, rpm, tar.gz and a Homebrew formula into dist/
	GO='$(GO)' PLATFORMS='$(PLATFORMS)' SIGN_KEY='$(SIGN_KEY)' contrib/pack/packages.sh '$(BIN)' '$(DIST)' $(OTHER_CLIS:%=$(CROSS)/cli-%)

release: ## make packages, signed with the private key in the variable FLEET_RELEASE_KEY; for CI
	@test -n "$$FLEET_RELEASE_KEY" || { echo "FLEET_RELEASE_KEY is empty; set it to the private key that signs your releases" >&2; exit 1; }
	@set -e; dir=$$(mktemp -d); trap 'rm -r "$$dir"' EXIT; \
		(umask 077; printf '%s\n' "$$FLEET_RELEASE_KEY" >"$$dir/key"); unset FLEET_RELEASE_KEY; \
		ssh-keygen -y -P '' -f "$$dir/key" >"$$dir/key.pub"; \
		FLEET_SIGN_KEY=$$dir/key $(MAKE) --no-print-directory packages

# Under sudo, nothing is built: root often has no Go, and would own the files in bin/.
install: $(if $(SUDO_USER),,artifacts) ## install fleet and planed below PREFIX (/usr/local)
	PLATFORMS='$(PLATFORMS)' PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" contrib/pack/prefix.sh '$(BIN)'

uninstall: ## remove what make install has put below PREFIX
	contrib/pack/uninstall.sh "$(DESTDIR)$(PREFIX)"

demo-packages:
	@contrib/setup.sh demo

demo: demo-packages artifact-$(NATIVE) ## show the main job: as root on Linux on two hosts of its own, otherwise on this account
	$(BUILD) -o .cache/demo/ ./contrib/demo/terminal ./contrib/test/lab/cmd/loopback $(if $(filter linux-%,$(NATIVE)),./contrib/test/lab/cmd/lab)
	contrib/demo/demo.sh $(DEMO_PIPE)

recording: ## run the demo as root, and record the shell and the rollout for the README
	$(BUILD) -o .cache/demo/ ./contrib/demo/record
	@$(MAKE) --no-print-directory demo DEMO_PIPE='2>&1 | .cache/demo/record docs/demo.svg'

# With the flags of BUILD, the linters, the tests and the programs share their compiled packages.
TESTING := test test-dir test-all test-releases test-portable test-32bit lint docs
$(TESTING): export GOFLAGS = '-toolexec=env GOGC=400' -trimpath -buildvcs=false -tags=$(TAGS) -gcflags=all=-dwarf=false -ldflags=-s -vet=off
$(TESTING): export FLEET_BIN = $(CURDIR)/$(BIN)
# A commit always gets the same random cases. With RAPID_SEED=0, as with a plain go test, each run tries new ones.
$(TESTING): export RAPID_SEED ?= 1
# An agent whose data is in memory refuses rotations and updates. The TMPDIR of a Mac is too long for the path of a socket.
$(TESTING): export TMPDIR := $(if $(filter darwin-%,$(NATIVE)),/private/tmp,$(if $(filter tmpfs,$(shell stat -f -c %T "$${TMPDIR:-/tmp}")),/var/tmp,$(or $(TMPDIR),/tmp)))
# gotestsum lists the failed and the skipped tests at the end, and records each test's result in .cache.
# Many tests mostly wait, so more run at once than there are cores.
GOTEST      = $(GO) tool -modfile=.ci/tools.mod gotestsum --format-hide-empty-pkg --jsonfile-timing-events .cache/$@$(1).json -- -p 4 -parallel 5 \
              $(if $(FLEET_CPU_LOG),-exec '"$(CURDIR)/contrib/test/cputime.sh"')
INTEGRATION = -tags $(TAGS),integration -count=1 -timeout $(or $(TIMEOUT),80m)

test: artifact-$(NATIVE) ## run the fast suite and a smoke test of the real programs; RACE=1 adds the race detector
	$(if $(RACE),CGO_ENABLED=1) $(GOTEST) $(if $(RACE),-race) $(or $(PACKAGES),./...)
	$(call GOTEST,-smoke) $(INTEGRATION) -run '^TestSmoke' ./core/cli/clitest ./contrib/demo
	@$(if $(filter linux-%,$(NATIVE)),,contrib/test/linuxonly.sh)

test-dir: ## run the tests that guard one directory: DIR=core/cli/team
	@contrib/test/dir.sh '$(DIR)' $(GOTEST)

ifeq ($(RACE),programs)
test-all:
	contrib/test/instrument/run.sh race
else
# The packages that wait longest start first.
test-all: artifact-$(NATIVE) ## install the test tools, and run the fast and the integration suite
	contrib/setup.sh test
	$(GOTEST) $(INTEGRATION) $(TESTFLAGS) ./contrib/test/e2e ./contrib/test/year ./contrib/test/moving ./agentd/e2e $(or $(PACKAGES),./...)
endif

cover: ## merge the coverage of both suites and of the real programs into .cache/cover; needs Linux
	contrib/test/instrument/run.sh cover

# Emulated programs and lintian miss their deadlines on a busy computer, so their tests run last, and alone.
EMULATED = TestArm.*UnderEmulation
PACKAGED = TestPackagesInstallUpgradeAndRemove

test-releases: export FLEET_RELEASES = all
test-releases: export TIMEOUT ?= 3h
test-releases: artifacts ## make test-all with every release, every platform and the linters of packages
	$(MAKE) --no-print-directory test-all TESTFLAGS="-skip='$(EMULATED)|$(PACKAGED)'"
	$(GOTEST) $(INTEGRATION) -run '$(EMULATED)' ./contrib/test/e2e
	$(GOTEST) $(INTEGRATION) -run '$(PACKAGED)' ./contrib/test/e2e

test-32bit: ## run the agent's fast tests as 32-bit programs; needs linux/amd64
	GOARCH=386 $(GOTEST) ./agentd/...

# The build tag "portable" selects the files for other systems in place of those for Linux.
PORTABLE = ./agentd/watch ./agentd/files ./agentd/clock ./agentd/shim ./agentd/outputspool ./agentd/statebackup ./transports/proxycommand \
           ./core/protocol/filecopy ./core/plugin ./core/system/durable
# These tests check what only Linux has: a signal when the parent dies, and sealed copies of plugins.
LINUX_ONLY = TestProgramDiesWithPlugin|TestOneSealedCopyServesManyStarts|TestPluginsEndWhenHostIsKilled/starting

test-portable: ## run the code for systems other than Linux under the fast tests
	$(GOTEST) -tags $(TAGS),portable -skip '$(LINUX_ONLY)' $(PORTABLE)

lint: ## formatting, vet, staticcheck, imports, docs, generated files and scripts
	contrib/test/lint.sh

docs: ## generate the reference pages for commands and codes
	$(GO) test -tags $(TAGS),lint ./contrib/test/layout -run Generated -update

vulncheck: ## look up known vulnerabilities in the code that the programs call; needs the network
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -tags $(TAGS) ./cmd/...

bench: build ## the figures: sizes, start-up, memory, checks, installs
	contrib/bench/run.sh

load: build ## the load scenarios, with reports in bin/load; LOAD="-machines 1000 restart" chooses
	contrib/setup.sh test
	go run ./contrib/bench/loadgen -planed $(BIN)/planed -out $(BIN)/load $(LOAD)

fuzz: ## every fuzz test for FUZZTIME (10 s) each
	contrib/test/fuzz.sh $(or $(FUZZTIME),10s)

clean: ## remove what was built
	rm -rf $(BIN) $(CROSS) dist
