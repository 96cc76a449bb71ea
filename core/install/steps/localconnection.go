package steps

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/system/rmtree"
)

// localConnection reaches the machine on which this program runs.
type localConnection struct {
	hostshell.Local
	ownSessionID string // the ID of the session in which this program runs, or ""
}

// isLocal reports whether this program runs on the installation's machine.
func (inst *Installation) isLocal() bool {
	_, local := inst.Conn.(localConnection)
	return local
}

func (c localConnection) HasPasswordlessSudo(ctx context.Context) (bool, error) {
	facts, err := c.CollectFacts(ctx, hostshell.CheckPasswordlessSudo)
	return err == nil && facts.HasPasswordlessSudo, err
}

func (localConnection) Destination() Destination { return Destination{} }

// TryLock makes this process the holder of the lock, until it exits.
func (localConnection) TryLock(ctx context.Context, data string) error { return lock.Try(ctx, data) }

func (c localConnection) SendArchive(ctx context.Context, data string, art *artifact.Artifact) (string, error) {
	if linkOrderFiles(data, art) {
		return "hard links", nil
	}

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

// linkOrderFiles makes IncomingArchivePath a directory of links, if an order has unpacked the archive to run this program. An
// update by order then needs space for only one unpacked copy. Files outside the data directory are never linked, because
// another account may own them.
func linkOrderFiles(data string, art *artifact.Artifact) bool {
	self, _ := os.Executable()
	dir := filepath.Dir(self) // DATA/sessions/ID/files
	inSession := sameFile(filepath.Dir(filepath.Dir(dir)), filepath.Join(data, agentpath.SessionsDir))
	if !inSession || !sameFile(filepath.Join(dir, filepath.Base(art.ArchivePath)), art.ArchivePath) {
		return false
	}

	incoming := IncomingArchivePath(data, art)
	err := os.Mkdir(incoming, 0o700)
	for _, f := range art.Manifest.Files {
		if to := filepath.Join(incoming, f.Path); f.LinkTarget != "" {
			err = errors.Join(err, os.Symlink(f.LinkTarget, to))
		} else {
			err = errors.Join(err, os.Link(filepath.Join(dir, f.Path), to))
		}
	}
	if err != nil {
		rmtree.Remove(incoming)
	}
	return err == nil
}

func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}
