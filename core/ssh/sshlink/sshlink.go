// Package sshlink defines a link: the SSH destination at which a user reaches a machine's agent. It must not know where
// links are stored.
package sshlink

import (
	"context"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// SudoServiceManagerPrefix precedes the service manager in a link that leads through sudo. Released programs reject a link
// without an account and a state file with a new field, but store this value without using it. The mark so survives on
// their computers.
const SudoServiceManagerPrefix = "sudo:"

// Link records a machine's SSH destination. Links are never sent to the plane.
type Link struct {
	MachineID      string        `json:"machine"`            // the machine's ID
	MachineName    string        `json:"name"`               // the last known name of the machine
	Host           string        `json:"host"`               // the SSH destination, as the person typed it
	SSHArgs        []string      `json:"ssh_args,omitempty"` // the SSH options for the connection
	Account        string        `json:"account"`            // the account that the agent runs as
	DataDir        string        `json:"data_dir"`           // the agent's data directory
	RuntimeDir     string        `json:"runtime_dir"`        // the directory with the agent's socket
	Scope          string        `json:"scope"`              // one of "user" and "system"
	ServiceManager string        `json:"service_manager"`    // the name of the service manager that runs the agent
	ArtifactHash   string        `json:"artifact"`           // content hash of the version last installed
	LastResult     string        `json:"last,omitempty"`     // result of the last connection: ok | host_key_changed | unreachable
	LastResultAt   wire.TimeText `json:"at,omitempty"`       // when LastResult was recorded, in RFC 3339 format
	Audience       string        `json:"audience,omitempty"` // the value that an order must name for this machine to accept it
}

// UsesSudo reports whether the link leads from the person's own account through sudo to root's agent.
func (l Link) UsesSudo() bool { return strings.HasPrefix(l.ServiceManager, SudoServiceManagerPrefix) }

// WithSudo returns the link with the mark that UsesSudo reads.
func (l Link) WithSudo() Link {
	l.ServiceManager = SudoServiceManagerPrefix + l.ServiceManager
	return l
}

// ResolveChain resolves the link's destination.
func (l Link) ResolveChain(ctx context.Context, resolver sshconfig.Resolver) (*sshconfig.Chain, error) {
	flags, err := sshconfig.ParseFlags(l.SSHArgs)
	if err != nil {
		return nil, err
	}
	return resolver.ResolveChain(ctx, l.Host, flags)
}

// InstallationKey identifies the host and the data directory that a link points to.
func (l Link) InstallationKey() [3]string {
	return [3]string{l.DataDir, l.Host, strings.Join(l.SSHArgs, "\x00")}
}

// UninstallCommand returns a `fleet uninstall` command line that names the SSH destination instead of the machine, and
// therefore keeps the machine record. The destination is written so that fleet cannot mistake it for a machine name.
// The command refuses a later agent on the same host.
func (l Link) UninstallCommand() []string {
	args := append([]string{"fleet", "uninstall", l.Host}, l.SSHArgs...)
	if l.UsesSudo() {
		args = append(args, "--sudo")
	} else if l.Scope != "" {
		args = append(args, "--scope", l.Scope)
	} else if !strings.ContainsAny(l.Host, "@:") {
		args[2] = "ssh://" + l.Host
	}

	if l.MachineID == "" {
		return args
	}

	return append(args, "--only-id", l.MachineID)
}

// DestinationArgs returns the host with its flags.
func (l Link) DestinationArgs() []string { return append([]string{l.Host}, l.SSHArgs...) }
