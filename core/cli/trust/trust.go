package trust

import (
	"context"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/localstate"
)

type trustOptions struct {
	host        string
	all         bool
	destination installenv.DestinationOptions
}

// Command returns fleet trust.
func Command(b installenv.Build) *command.Command {
	opts := new(trustOptions)
	return &command.Command{
		Name:      "trust",
		ArgsUsage: "HOST",
		Summary:   "pin the host key of an SSH server",
		Help: `fleet connects, shows the host key, and pins it when you confirm it: at the prompt,
with --fingerprint, or with --trust. The new pin replaces the old one. fleet does not
log in to HOST.

In this command, and in test and ssh-config, HOST can be the name of a linked machine, unless
your SSH configuration has a host with that name. ssh://NAME never refers to a machine.

A pin applies to a host, its port, and the jump hosts used to reach it. fleet first asks you to
confirm the keys of jump hosts that are not pinned yet. To pin a jump host's new key, pass the
jump host as HOST, and any jump hosts before it with -J. Behind a proxyCommand, fleet trust ls
shows the host as "via proxyCommand".

fleet can use OpenSSH's known_hosts files to confirm a key, but never writes to them. With
--trust cert-authority, it pins the key in the host certificate, and does not check the
certificate again.

After you change a jump host, fleet trust --all --trust unchanged pins the key of each host
behind it, provided that the same key was already pinned for that host.

In a team, the new pin also replaces the team's pin for this host.`,
		MaxArgs:    1,
		Positional: []*string{&opts.host},
		Flags: command.JSONFlags(false).With(opts.destination.Flags()...).With(
			command.Bool(&opts.all, "all", "instead of HOST, confirm the host keys of all your unpinned links")),
		OptionalSub: []*command.Command{listCommand(b), removeCommand(b)},
		Run:         factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *trustOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	host := strings.TrimSpace(opts.host)
	switch {
	case opts.all && (len(c.Args) > 0 || c.WantsJSON() || len(opts.destination.SSH.Args()) > 0):
		return fault.Usagef("cannot use --all with HOST, ssh flags or --json")
	case opts.all:
		return opts.pinUnpinnedLinks(ctx, e, c)
	case len(c.Args) == 0:
		return fault.Usagef("HOST is missing").WithHint("usage: %s", c.UsageLine)
	}

	if err := opts.destination.CheckHostsAndPort(c.Call, host); err != nil {
		return err
	}

	by, err := opts.destination.HostKeyConfirmation(c.Call)
	if err != nil {
		return err
	}

	h, err := opts.destination.ResolveHostArg(ctx, c, host)
	if err != nil {
		return err
	}

	return trustHost(ctx, e, h, by)
}

// trustDoc is the JSON document with the schema fleet.trust/v1.
type trustDoc struct {
	Schema string               `json:"schema"`
	Pins   []hostkey.ServerPins `json:"pins"` // one entry for each SSH server
}

// hostKeyIDOf returns the lookup key for a destination's pinned host key.
func hostKeyIDOf(ctx context.Context, e *installenv.Env, h factory.HostArgument) (hostkey.ServerID, error) {
	chain, err := e.SSHResolver.ResolveChain(ctx, h.Destination, h.SSHFlags)
	if err != nil {
		return hostkey.ServerID{}, err
	}
	hostKeyIDs := ssh.HostKeyIDs(chain)
	return hostKeyIDs[len(hostKeyIDs)-1], nil
}

func trustHost(ctx context.Context, e *installenv.Env, h factory.HostArgument, by ssh.HostKeyOptions) error {
	connector := e.SSHConnector()
	if e.Call.Interactive() && !e.Call.WantsJSON() {
		connector.AskHostKey = installenv.HostKeyPrompt(e.Call.Call)
	}

	// Ignore any existing pin for the target, because the user is about to confirm its current key. Jump hosts
	// must still match their pins.
	hostKeyID, err := hostKeyIDOf(ctx, e, h)
	if err != nil {
		return err
	}

	old, err := e.HostKeyPins.OwnPins(hostKeyID)
	if err != nil {
		return err
	}

	by.ReplacePin = true
	connector.OnJumpHostKey = func(m hostkey.SeenKey, how string, err error) {
		if err == nil && how != "" && !e.Call.WantsJSON() {
			e.Call.Stdout.Printf("pinned: %s %s\n", m.HostKeyID, hostkey.Describe(m.Key))
		}
	}

	peer, err := connector.FetchHostKey(ctx, h.Destination, h.SSHFlags, by)
	if err != nil {
		return err
	}

	if ok, err := hostkey.CheckPinned(hostKeyID, old, peer.HostKey); ok && err == nil {
		return shareAndPrintPin(e, peer, "already pinned")
	}

	seen := peer.SeenHostKey()
	pins, err := e.HostKeyPins.OwnAndTeamPins(hostKeyID)
	if err != nil {
		return err
	}

	if _, differs := hostkey.CheckPinned(hostKeyID, pins, peer.HostKey); differs != nil {
		seen.PinsToReplace = pins
	}

	how, err := connector.DecideHostKey(ctx, seen, by)
	if err != nil {
		return err
	}

	if err := peer.PinHostKey(ctx, how); err != nil {
		return err
	}

	return shareAndPrintPin(e, peer, "pinned")
}

func shareAndPrintPin(e *installenv.Env, peer *ssh.Peer, what string) error {
	if err := e.Call.Factory.QueueTeamChange(teamChangeForPin(peer.HostKeyID)); err != nil {
		return err
	}

	if e.Call.WantsJSON() {
		pins, err := e.HostKeyPins.OwnPins(peer.HostKeyID)
		if err != nil {
			return err
		}
		return e.Call.PrintJSON(trustDoc{wire.SchemaTrust,
			[]hostkey.ServerPins{{Name: peer.HostKeyID.Name, JumpChain: peer.HostKeyID.JumpChain, PinnedKeys: pins}}})
	}

	e.Call.Stdout.Printf("%s: %s %s\n", what, peer.HostKeyID, hostkey.Describe(peer.HostKey))
	return nil
}

func teamChangeForPin(hostKeyID hostkey.ServerID) localstate.TeamChange {
	return localstate.TeamChange{Kind: localstate.ChangePin, SubjectMachineOrHost: hostKeyID.String()}
}
