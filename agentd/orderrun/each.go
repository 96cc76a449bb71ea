package orderrun

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
)

// entryDir has the machine's entry until it is known to be nothing else.
const entryDir = shim.PhasesDir + "/.entry"

// perMachineFile is a decrypted wire.PerMachineFile.
type perMachineFile struct {
	Name    wire.Exact `json:"name"`
	Archive []byte     `json:"archive"`
}

// unpack adds the entry to the directory of the files. It unpacks elsewhere first, so that the archive can neither add
// other names nor write into a directory of the files.
func (f *perMachineFile) unpack(scratch, files string) error {
	name := string(f.Name)
	if _, err := os.Lstat(filepath.Join(files, name)); err == nil {
		return fmt.Errorf("--file and --each both provide %q", name)
	}

	if err := errors.Join(rmtree.Remove(scratch), os.Mkdir(scratch, 0o700)); err != nil {
		return err
	}
	defer rmtree.Remove(scratch)

	if _, err := filearchive.Unpack(bytes.NewReader(f.Archive), scratch, true); err != nil {
		return fmt.Errorf("cannot unpack the per-machine file: %w", err)
	}

	top, err := os.ReadDir(scratch)
	if err != nil {
		return err
	}
	if len(top) != 1 || top[0].Name() != name {
		return fmt.Errorf("the per-machine archive must contain only %q", name)
	}

	return os.Rename(filepath.Join(scratch, name), filepath.Join(files, name))
}
