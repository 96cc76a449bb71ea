package host

import (
	"slices"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/proxy/proxyflag"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// The commands in this file need SSH or plugins, so package host implements them. It matches each
// implementation to its command by the full command name.

// These specs tell package fanout how update, rollback and uninstall select machines.
var (
	UpdateSpec    = fanout.Spec{Does: "update", Several: true, Linked: true}
	RollbackSpec  = fanout.Spec{Does: "roll back", Several: true, Linked: true}
	UninstallSpec = fanout.Spec{Does: "uninstall", Several: true, Linked: true, Destructive: true}
)

func loginCommand() *command.Command {
	return &command.Command{Name: "login", Args: "[URL]", Summary: "log in to a plane with your SSH key", Max: 1,
		Help: `Without URL, fleet logs in to the plane that --plane names, or else to the plane of
the last login.

fleet signs with the key that --key names, or else with the key of the last login to
this plane, or else with the only key in the ssh-agent and ~/.ssh.

The first login to a private plane needs --ca-pin, with the pin that planed init
printed. fleet then remembers the plane's root certificate. A key that the plane does
not know needs an invitation in --invite-file. planed init and fleet person add write
invitations.

The login session ends after 12 hours.`,
		Flags: append(command.JSONFlags(false),
			command.String(nil, "invite-file", "", "`FILE` with the invitation for this key, or - for standard input"),
			command.String(nil, "key", "", ask.KeyUsage))}
}

func testCommand() *command.Command {
	return &command.Command{Name: "test", Args: "HOST", Summary: "check whether the agent can be installed on a host", Min: 1, Max: 1,
		Help: `The test changes nothing. Exit code 0 means that an install can succeed, once the host
key is confirmed. Exit code 9 means that a step failed; its remedy is shown.

The host key of HOST need not be confirmed yet. The host key of a jump host must be,
because fleet logs in there: pin it with fleet trust, or confirm it with --fingerprint
HOP=SHA256:… or --trust. Otherwise the exit code is 6. The test pins no host key.`,
		Flags: append(append(append(command.JSONFlags(false), operator.SSHFlags(new(sshconfig.Flags))...), confirmFlags()...), scopeFlag())}
}

func scopeFlag() command.Flag {
	return command.String(nil, "scope", "", "`SCOPE` of the service: user or system")
}

// confirmFlags returns the flags that confirm host keys without a prompt.
func confirmFlags() command.Flags {
	return command.Flags{
		command.Strings(nil, "fingerprint", "confirm the host key `SHA256:…`, or HOP=SHA256:… for a jump host"),
		command.Choice(nil, "trust", "", "accept `EVIDENCE` as confirmation of a host key: known_hosts or cert-authority", "known_hosts", "cert-authority"),
	}
}

// withoutEffect hides flags from the help text. An earlier release accepted these flags and
// ignored them, so they must not become errors.
func withoutEffect(flags command.Flags) command.Flags { return flags.Hidden() }

func trustCommand() *command.Command {
	return &command.Command{Name: "trust", Args: "HOST", Summary: "pin the host key of an SSH server", Min: 1, Max: 1,
		Help: `fleet connects, shows the host key, and pins it when you confirm it: at the prompt,
with --fingerprint, or with --trust. The new pin replaces the old one. fleet does not
log in to HOST.

Here and in test and ssh-config, HOST can be the name of a linked machine, unless
your SSH configuration has a host of that name. ssh://NAME never means a machine.

A pin belongs to a host, its port, and the jump hosts on the way to it. fleet first
asks you to confirm the keys of jump hosts that are not pinned yet. To pin the new key
of a jump host, name the jump host as HOST, and name the jump hosts before it with -J.
Behind a proxyCommand, fleet trust ls shows the host as "via proxyCommand".

fleet reads the known_hosts files of OpenSSH as evidence and never writes them. With
--trust cert-authority, it pins the key in the host certificate, and does not check the
certificate again.`,
		Flags: append(append(command.JSONFlags(false), operator.SSHFlags(new(sshconfig.Flags))...), confirmFlags()...),
		Verbs: []*command.Command{
			{Name: "ls", Summary: "list the pinned host keys",
				Flags: append(command.JSONFlags(false), withoutEffect(append(operator.SSHFlags(new(sshconfig.Flags)), confirmFlags()...))...)},
			{Name: "rm", Args: "HOST", Summary: "remove the pin of a host", Min: 1, Max: 1,
				Help:  "HOST is an SSH destination, or a host as fleet trust ls shows it.",
				Flags: append(append(command.JSONFlags(false), operator.SSHFlags(new(sshconfig.Flags))...), withoutEffect(confirmFlags())...)},
		}}
}

func installCommand() *command.Command {
	flags := append(append(command.JSONFlags(true), operator.SSHFlags(new(sshconfig.Flags))...), confirmFlags()...)
	return &command.Command{Name: "install", Args: "HOST", Summary: "install the agent on a machine over SSH", Max: 1,
		Help: `An install has ten steps: connect, host-key, platform, admit, upload, verify,
credential, service, first-check, match. You can interrupt it and run it again at any
time.

If the host key is not pinned yet, fleet shows it and waits until you confirm it: at
the prompt, with --fingerprint, or with --trust.

The machine accepts orders (fleet order), and a new URL or root certificate of the plane
(fleet rotate url, fleet rotate ca), only if a key in --signers signed them. Without
--signers, a machine that you admit gets your key, and a machine that is already admitted
keeps its signers. The plane cannot change them; fleet signers can.

The machine reaches the plane through the proxy in --proxy, or else through HTTPS_PROXY
of the account's login. fleet proxy changes the proxy later.

With --listen, programs on the machine that cannot use a UNIX socket reach the agent
through a loopback port. Each request needs a token, which agentd token creates on the
machine. The agent refuses browsers.

If you are not logged in, fleet shows a short code on the terminal and waits until
somebody who is logged in approves it, with fleet approve CODE or on the plane's web
page. The machine then belongs to that person.

--replace moves a machine from another plane to this one. It also deletes your old machine
of the same name, such as that of a wiped account. On a terminal, fleet asks first, except
with --yes, --json or --hosts.

With --hosts, each line of FILE is HOST [fingerprint=SHA256:…] [name=NAME]
[label.KEY=VALUE]. Each host has one result, as described in fleet help selectors.
Without --json, the results are lines of text on a terminal and JSON Lines elsewhere.
A machine that is already admitted gets the name and the labels of its line. Its other
labels stay.`,
		Flags: append(proxyflag.With(flags),
			command.String(nil, "name", "", machineNameUsage),
			command.Strings(nil, "label", machineLabelUsage),
			scopeFlag(),
			command.String(nil, "service-manager", "auto", "service manager plugin `NAME`"),
			command.String(nil, "signers", "", "`FILE` with the public keys whose signatures the machine accepts"),
			command.String(nil, "listen", "", "also serve the agent's API at the loopback address `ADDR`, such as 127.0.0.1:7750; use off to disable it"),
			command.Bool(nil, "replace", "move the machine from another plane to this one; after a reinstall, delete the old machine of the same name"),
			command.Bool(nil, "yes", "do not ask whether to replace a machine; replace it only if --replace is given"),
			command.String(nil, "hosts", "", "install on every host in `FILE`, or - for standard input"),
			command.Int[int](nil, "parallel", 16, "with --hosts, install on `N` hosts at once"),
			command.Int[int](nil, "max-failed", 0, "with --hosts, start no more installs after `N` failures; 0 means no limit"),
			command.Bool(nil, "dry-run", "with --hosts, only list the hosts, and the names and labels that would change"))}
}

const (
	machineNameUsage  = "`NAME` of the machine (default for a new machine: its host name)"
	machineLabelUsage = "label `K=V`; may be given more than once"
)

func approveCommand() *command.Command {
	return &command.Command{Name: "approve", Args: "CODE", Summary: "admit the machine that shows CODE", Min: 1, Max: 1,
		Help: `agentd enroll shows the code on the machine. fleet first shows what the machine reports
about itself. Nothing proves that report, so compare it with the machine that you
expect. The machine will belong to you. Without a terminal, --yes is required.`,
		Flags: append(command.JSONFlags(false),
			command.String(nil, "name", "", machineNameUsage),
			command.Strings(nil, "label", machineLabelUsage),
			command.Bool(nil, "yes", "approve without a prompt"))}
}

func denyCommand() *command.Command {
	return &command.Command{Name: "deny", Args: "CODE", Summary: "refuse the machine that shows CODE", Min: 1, Max: 1,
		Flags: command.JSONFlags(false)}
}

func updateCommand() *command.Command {
	return &command.Command{Name: "update", Args: "MACHINE…|SELECTOR", Summary: "update the agent on machines", Max: -1,
		Help: `The machine gets the version that this fleet has. The previous version stays there for
fleet rollback. If the new version does not check in, the machine returns to the
previous one by itself. While sessions run on a machine, its update is deferred;
--wait waits until they end.

fleet also updates machines automatically. When you connect to a machine that runs an
older version, the process that shares SSH connections (fleet help mux) updates it
after its sessions, forwards and copies end. The next command reports the update on
standard error, and fleet mux status shows it. An automatic update never installs a
version that failed on the machine, that was rolled back, or that fleet cannot compare
with the current one. fleet update does.

--updates notice only reports that a newer version exists, and --updates never turns
automatic updates off. You can also set FLEET_UPDATES, or updates in the configuration.`,
		Flags: append(append(command.JSONFlags(true), UpdateSpec.Flags()...),
			command.Bool(nil, "wait", "wait until no session runs"),
			command.Duration(nil, "timeout", 5*time.Minute, "with --wait, give up after `D`; 0 means no limit"))}
}

func rollbackCommand() *command.Command {
	return &command.Command{Name: "rollback", Args: "MACHINE…|SELECTOR", Summary: "return machines to the version before the last update", Max: -1,
		Help: `Running sessions continue. If the previous version does not check in, the machine
returns to the current one by itself. A second rollback undoes the first.`,
		Flags: append(command.JSONFlags(true), RollbackSpec.Flags()...)}
}

func uninstallCommand() *command.Command {
	return &command.Command{Name: "uninstall", Args: "MACHINE…|SELECTOR|HOST", Summary: "remove the agent from machines, and delete them at the plane", Max: -1,
		Help: `MACHINE must be an exact ID or name. --all and selectors require --yes.

With HOST, fleet needs neither a link nor the plane, for example after fleet delete. The
argument is a HOST if it contains @ or a colon, as in ssh://ALIAS, or if you give an ssh flag,
--fingerprint, --trust or --scope.

fleet refuses to uninstall a machine with workspaces or running sessions. Remove them
with fleet workspace rm and fleet kill. With --accept-lost-work, fleet deletes the
workspaces with everything in them, including commits that were not pushed, and runs no
cleanup scripts. It keeps the files of workspaces that were created with --root. The
commands of running sessions continue, but nobody can reach them.`,
		Flags: append(slices.Concat(command.JSONFlags(true), UninstallSpec.Flags(), operator.SSHFlags(new(sshconfig.Flags)), confirmFlags()), scopeFlag(),
			command.Bool(nil, "accept-lost-work", "uninstall even if workspaces and running sessions are lost"))}
}

func hostLinkCommand() *command.Command {
	return &command.Command{Name: "link", Args: "MACHINE HOST", Summary: "record the SSH destination of a machine", Min: 2, Max: 2,
		Help: `fleet connects to HOST and writes the link only if three facts agree: the account that
SSH authenticated, the pinned host key, and the plane's record for the agent there.`,
		Flags: append(command.JSONFlags(false), operator.SSHFlags(new(sshconfig.Flags))...)}
}

func hostAudienceCommand() *command.Command {
	return &command.Command{Name: "audience", Args: "MACHINE VALUE", Summary: "record the address at which a machine accepts orders", Min: 2, Max: 2,
		Help: `fleet needs this address to submit orders. It learns the address by itself when it connects to
the machine over SSH. For a machine that SSH does not reach, run agentd id --audience there,
and pass the text that it prints as VALUE. MACHINE must be an exact ID or name.`}
}

func pluginCommand() *command.Command {
	return &command.Command{Name: "plugin", Summary: "manage plugins",
		Help: `fleet looks for plugins in $FLEET_PLUGIN_DIR, in $XDG_DATA_HOME/fleet/plugins, beside
its own programs, and in /usr/lib/fleet/plugins, but never in PATH. Other users must not
be able to write to a plugin or to a directory above it.

fleet runs its own plugins if they match the file plugins.lock beside its programs. It
runs a vendor's plugin only after fleet plugin install has recorded its SHA-256.

PLUGIN is NAME, KIND-NAME or fleet-KIND-NAME, such as runit or service-runit.`,
		Sub: []*command.Command{
			{Name: "ls", Summary: "list the paths searched for plugins, and why each file was accepted or rejected", Flags: command.JSONFlags(false)},
			{Name: "install", Args: "FILE", Summary: "copy a vendor's plugin to your plugin directory and record its SHA-256", Min: 1, Max: 1,
				Flags: append(command.JSONFlags(false), command.Bool(nil, "system", "install for all users of this computer; needs root"))},
			{Name: "rm", Args: "PLUGIN", Summary: "remove a vendor's plugin", Min: 1, Max: 1,
				Flags: command.Flags{command.Bool(nil, "system", "remove a plugin that is installed for all users; needs root")}},
			{Name: "describe", Args: "PLUGIN|FILE", Summary: "show what a plugin reports about itself", Min: 1, Max: 1, Flags: command.JSONFlags(false)},
			{Name: "test", Args: "PLUGIN|FILE", Summary: "run the conformance suite on a plugin", Min: 1, Max: 1,
				Help: `Without --host, the plugin runs against this computer and changes nothing. The exit
code is 1 if a check failed.

With --host, the plugin runs against a machine over SSH, after the host key is
confirmed. A service manager plugin registers, starts, stops and removes a test service
there. The test service has its own name and no credential, and it needs an artifact for
the machine's platform. fleet removes everything at the end. A probe changes nothing. A
transport plugin carries SSH to the machine in every way that it supports; fleet
provides the jump hosts and proxy commands for that.`,
				Flags: append(append(append(command.JSONFlags(false), operator.SSHFlags(new(sshconfig.Flags))...), confirmFlags()...),
					command.String(nil, "host", "", "run against `HOST` over SSH"),
					command.String(nil, "scope", "", "`SCOPE` of the test service: user or system"))},
			{Name: "relay", Args: "HOST PORT", Summary: "connect standard input and output to a TCP address", Min: 2, Max: 2, Hidden: true},
		}}
}

func artifactCommand(version string) *command.Command {
	return &command.Command{Name: "artifact", Summary: "build, verify and trust the archives that are installed on machines",
		Sub: []*command.Command{
			{Name: "build", Args: "DIR", Summary: "pack the programs in DIR into a signed artifact", Min: 1, Max: 1,
				Help: "DIR contains agentd, agentd-shim and fleet-plugins, built for one platform.",
				Flags: append(command.JSONFlags(false),
					command.String(nil, "os", "", "`GOOS` of the programs: linux or darwin").Required(),
					command.String(nil, "arch", "", "`GOARCH` of the programs: amd64 or arm64").Required(),
					command.String(nil, "as", version, "`VERSION` of the artifact"),
					command.String(nil, "out", "artifacts", "`DIR` to write to"),
					command.Strings(nil, "with", "add the vendor's probe or service manager plugin in `FILE`; may be given more than once"),
					command.String(nil, "sign-key", "", "sign with the private key `FILE`").Env("FLEET_SIGN_KEY").Required())},
			{Name: "bundle", Summary: "write one file that enrolls or updates a machine without SSH",
				Help: `The file is a shell archive with the agent, the URL and pin of your plane, and public
keys. It contains no secret, and works for any number of machines. The command prints
the SHA-256 of the file, as sha256sum does.

Copy the file to the machine, compare its SHA-256 there, and run sh fleet-join.sh. The
machine shows a code for fleet approve. On an installed machine, agentd update
fleet-join.sh updates the agent.`,
				Flags: append(command.JSONFlags(false),
					command.String(nil, "os", "linux", "`GOOS` of the machine: linux or darwin"),
					command.String(nil, "arch", "amd64", "`GOARCH` of the machine: amd64 or arm64"),
					command.String(nil, "out", "fleet-join.sh", "`FILE` to write"),
					command.String(nil, "signers", "", "`FILE` with the public keys whose signatures a new machine accepts (default: the key of your login)"))},
			{Name: "verify", Args: "MANIFEST", Summary: "verify the signature and the archive of an artifact", Min: 1, Max: 1, Flags: command.JSONFlags(false)},
			{Name: "trust", Args: "PUBLIC-KEY-FILE", Summary: "trust the artifacts that are signed with a key", Min: 1, Max: 1},
		}}
}
