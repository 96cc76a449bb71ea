package planehost

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/hostshell"
)

// LocalPrograms returns the directory on this computer that has a planed and a depotd for a host.
func LocalPrograms(host *hostshell.Facts) (string, error) {
	missing := func(reason string) error {
		return fault.New(fault.NotFound, "not_installed", "the host lacks planed or depotd, and %s", reason).
			WithHint("install the package fleet-plane for %s on the host, and run this command again", host)
	}
	if host.GOOS != runtime.GOOS || host.GOARCH != runtime.GOARCH {
		return "", missing("cannot run the programs of this computer")
	}
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	own := filepath.Dir(self)
	candidates := []string{own + "/planed", "planed"}
	if prefix, isInstalled := strings.CutSuffix(own, "/lib/fleet"); isInstalled {
		candidates[0] = prefix + "/bin/planed"
	}
	for _, candidate := range candidates {
		planed, err := exec.LookPath(candidate)
		if err != nil {
			continue
		}
		if _, err := os.Stat(filepath.Join(filepath.Dir(planed), "depotd")); err == nil {
			return filepath.Dir(planed), nil
		}
	}
	return "", missing("so does this computer")
}

// uploadScript unpacks its input as the program $1. gzip verifies the length and the checksum.
const uploadScript = prelude + `enter
rm -f "$1"
gzip -dc >"$1" || { rm -f "$1"; exit 1; }
chmod 755 "$1"`

// Upload sends the programs in a local directory straight to a directory of root, and returns the path of planed there.
func (h Host) Upload(ctx context.Context, dir string) (string, error) {
	for _, name := range []string{"depotd", "planed"} {
		program, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return "", err
		}
		var packed bytes.Buffer
		packer, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // the level is valid, and a buffer takes every write
		packer.Write(program)
		packer.Close()
		script := hostshell.Script{Body: uploadScript, Args: []string{name}, Stdin: &packed, StdinSize: int64(packed.Len()), Timeout: stepTimeout}
		if _, err := hostshell.OutputOf(h.Root.Run(ctx, script)); err != nil {
			return "", fmt.Errorf("cannot upload %s: %w", name, err)
		}
	}
	return workDir + "/planed", nil
}
