package host

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/workstation/operator"
)

// destinationOptions holds the flags that say how to reach a HOST, and how its host key is confirmed.
type destinationOptions struct {
	ssh          sshconfig.Flags // with paths as they were typed
	fingerprints []string
	trust        string
}

func (d *destinationOptions) flags() command.Flags { return d.sshFlags().With(d.confirmFlags()...) }

func (d *destinationOptions) sshFlags() command.Flags { return operator.SSHFlags(&d.ssh) }

// confirmFlags returns the flags that confirm host keys without a prompt.
func (d *destinationOptions) confirmFlags() command.Flags {
	return command.Flags{
		command.Strings(&d.fingerprints, "fingerprint", "confirm the host key `SHA256:…`, or HOP=SHA256:… for a jump host"),
		command.Choice(&d.trust, trustFlag, "", "accept `EVIDENCE` as confirmation of a host key: known_hosts or cert-authority", "known_hosts", "cert-authority"),
	}
}

const trustFlag = "trust"

// check refuses an invalid HOST or port before fleet prompts or connects.
func (d *destinationOptions) check(c *command.Call, hosts ...string) error {
	for _, h := range hosts {
		if _, err := sshconfig.ParseDestination(h); err != nil {
			return err
		}
	}
	portGiven := c.FirstGiven(command.Flags{operator.PortFlag(&d.ssh.Port)}) != ""
	if portGiven && (d.ssh.Port < 1 || d.ssh.Port > 65535) {
		return fault.Usagef("-p must be a port from 1 to 65535, not %d", d.ssh.Port)
	}
	return nil
}

// confirmation returns what --fingerprint and --trust confirm.
func (d *destinationOptions) confirmation(c *command.Call) (ssh.Confirmation, error) {
	fingerprints, err := hostkey.ParseFingerprints(d.fingerprints)
	return ssh.Confirmation{Fingerprints: fingerprints, Trust: d.trust, Command: c.Without(trustFlag)}, err
}

// find interprets a HOST argument, which can be the name of a machine.
func (d *destinationOptions) find(ctx context.Context, c *command.Call, word string) (operator.HostArgument, error) {
	return operator.FindHost(ctx, c, word, d.ssh.Absolute())
}

func scopeFlag(into *string) command.Flag {
	return command.String(into, "scope", "", "`SCOPE` of the service: user or system")
}

func checkScope(scope string) error {
	if scope != "" && scope != place.User && scope != place.System {
		return fault.Usagef("--scope must be user or system, not %q", scope)
	}
	return nil
}
