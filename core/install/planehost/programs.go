package planehost

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/system/hostshell"
)

// uploadScript unpacks its input as the program $1. gzip verifies the length and the checksum.
const uploadScript = scriptPrelude + `enter
(umask 022; mkdir -p "$programs")
cd "$programs"
rm -f "$1"
gzip -dc >"$1" || { rm -f "$1"; exit 1; }
chmod 755 "$1"`

// UploadPrograms sends the programs of a server artifact straight to a directory of root, and returns the path of planed there.
func (h Host) UploadPrograms(ctx context.Context, server *artifact.Artifact) (string, error) {
	unpacked, err := server.UnpackInMemory()
	if err != nil {
		return "", err
	}

	for _, name := range artifact.ForServer.RequiredPrograms() {
		var packed bytes.Buffer
		packer, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // the level is valid, and a buffer takes every write
		packer.Write(unpacked.Files[name])
		packer.Close()
		script := hostshell.Script{Body: uploadScript, Args: []string{name}, Stdin: &packed, StdinSize: int64(packed.Len()), Timeout: stepTimeout}
		if _, err := hostshell.StdoutOrError(h.RootShell.Run(ctx, script)); err != nil {
			return "", fmt.Errorf("cannot upload %s: %w", name, err)
		}
	}

	return programDir + "/planed", nil
}
