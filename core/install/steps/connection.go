package steps

import (
	"context"
	"slices"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// Connection is a way to reach a machine. ownedSSH, borrowedSSH and localConnection implement it.
type Connection interface {
	hostshell.Runner
	// HasPasswordlessSudo reports whether the account can use sudo without a password.
	HasPasswordlessSudo(ctx context.Context) (bool, error)

	// Destination returns the SSH destination, for hints.
	Destination() Destination
	OpenAgent(ctx context.Context, dirs agentpath.Dirs) (Agent, error)
	// TryLock takes the lock of a data directory without waiting. The lock ends with the connection.
	TryLock(ctx context.Context, data string) error
	// SendArchive writes the artifact's archive to IncomingArchivePath, and says how it was sent.
	SendArchive(ctx context.Context, data string, art *artifact.Artifact) (how string, err error)
}

// Destination is a host and the arguments for its ssh flags, as the person typed them.
type Destination struct {
	Host    string
	SSHArgs []string
	Sudo    bool
}

// FleetCommandLine returns a fleet command line that ends with the destination.
func (d Destination) FleetCommandLine(words ...string) string {
	if d.Sudo {
		words = append(slices.Clip(words), "--sudo")
	}
	return hostshell.CommandLine(slices.Concat([]string{"fleet"}, words, []string{d.Host}, d.SSHArgs))
}
