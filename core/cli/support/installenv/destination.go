package installenv

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/agentpath"
)

// DestinationOptions holds the flags that say how to reach a HOST, and how its host key is confirmed.
type DestinationOptions struct {
	SSH                 sshconfig.Flags // with paths as they were typed
	HostKeyFingerprints []string
	hostKeyTrustSource  string
}

// Flags returns all flags.
func (d *DestinationOptions) Flags() command.Flags { return d.SSHFlags().With(d.hostKeyFlags()...) }

// SSHFlags returns the flags that ssh has too.
func (d *DestinationOptions) SSHFlags() command.Flags { return cmdflags.SSHFlags(&d.SSH) }

// hostKeyFlags returns the flags that confirm host keys without a prompt.
func (d *DestinationOptions) hostKeyFlags() command.Flags {
	return command.Flags{
		command.Strings(&d.HostKeyFingerprints, "fingerprint", "confirm the host key `SHA256:…`, or HOP=SHA256:… for a jump host"),
		command.Choice(&d.hostKeyTrustSource, trustFlag, "", "accept `EVIDENCE` as confirmation of a host key: known_hosts, cert-authority or unchanged",
			"known_hosts", "cert-authority", "unchanged"),
	}.InHelpSection("SSH")
}

const trustFlag = "trust"

// CheckHostsAndPort refuses an invalid HOST or port before fleet prompts or connects.
func (d *DestinationOptions) CheckHostsAndPort(c *command.Call, hosts ...string) error {
	for _, h := range hosts {
		if _, err := sshconfig.ParseDestination(h); err != nil {
			return err
		}
	}
	portGiven := c.FirstGivenFlag(command.Flags{cmdflags.PortFlag(&d.SSH.Port)}) != ""
	if portGiven && (d.SSH.Port < 1 || d.SSH.Port > 65535) {
		return fault.Usagef("-p must be a port from 1 to 65535, not %d", d.SSH.Port)
	}
	return nil
}

// HostKeyConfirmation returns what --fingerprint and --trust confirm.
func (d *DestinationOptions) HostKeyConfirmation(c *command.Call) (ssh.HostKeyOptions, error) {
	fingerprints, err := hostkey.ParseFingerprints(d.HostKeyFingerprints)
	again := func(fingerprint string) string {
		return c.RerunCommand(command.WithoutFlags(trustFlag), command.WithExtraFlagValue("fingerprint", fingerprint))
	}
	return ssh.HostKeyOptions{Fingerprints: fingerprints, TrustSource: d.hostKeyTrustSource, CommandWithFingerprint: again}, err
}

// ResolveHostArg interprets a HOST argument, which can be the name of a machine.
func (d *DestinationOptions) ResolveHostArg(ctx context.Context, c *factory.Call, word string) (factory.HostArgument, error) {
	return factory.ResolveHostArgument(ctx, c, word, d.SSH.WithAbsolutePaths())
}

// ScopeFlag returns --scope.
func ScopeFlag(into *string) command.Flag {
	return command.String(into, "scope", "", "`SCOPE` of the service: user or system")
}

// SudoFlag returns --sudo, which Ansible calls --become.
func SudoFlag(into *bool) command.Flag {
	return command.Bool(into, "sudo", "log in as yourself, and use the root agent through sudo").Alias("become")
}

// CheckScope rejects an invalid value of --scope.
func CheckScope(scope string) error {
	if scope != "" && scope != agentpath.ScopeUser && scope != agentpath.ScopeSystem {
		return fault.Usagef("--scope must be user or system, not %q", scope)
	}
	return nil
}
