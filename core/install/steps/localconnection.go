package steps

import (
	"bytes"
	"context"
	"fmt"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/system/hostshell"
)

// localConnection reaches the machine on which this program runs.
type localConnection struct {
	hostshell.Local
	ownSessionID string // the ID of the session in which this program runs, or ""
}

func (c localConnection) HasPasswordlessSudo(ctx context.Context) (bool, error) {
	facts, err := c.CollectFacts(ctx, hostshell.CheckPasswordlessSudo)
	return err == nil && facts.HasPasswordlessSudo, err
}

func (localConnection) Destination() Destination { return Destination{} }

// TryLock makes this process the holder of the lock, until it exits.
func (localConnection) TryLock(ctx context.Context, data string) error { return lock.Try(ctx, data) }

func (c localConnection) SendArchive(ctx context.Context, data string, art *artifact.Artifact) (string, error) {
	b, err := art.ReadArchive()
	if err != nil {
		return "", err
	}

	res, err := c.Run(ctx, hostshell.Script{Args: []string{IncomingArchivePath(data, art)}, Stdin: bytes.NewReader(b),
		Body: `umask 077; cat > "$1" || { rm -f "$1"; exit 1; }`})
	if err == nil && res.ExitCode != 0 {
		err = res.Err()
	}
	if err != nil {
		return "", fmt.Errorf("cannot copy the artifact to the data directory: %w", err)
	}

	return "copy", nil
}
