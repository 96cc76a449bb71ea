package shim

import (
	"encoding/json"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// progressFile holds a wire.OrderDownload. It is only for reports, so it is not flushed.
const progressFile = PhasesDir + "/progress"

// WriteDownload records how far the files of the session's order have arrived.
func WriteDownload(dir string, d wire.OrderDownload) error {
	path := filepath.Join(dir, progressFile)
	text, _ := json.Marshal(d) // never fails: it has only numbers and a string
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// ReadDownload returns what WriteDownload has recorded, or the zero value.
func ReadDownload(dir string) wire.OrderDownload {
	var d wire.OrderDownload
	text, err := durable.ReadPrivate(filepath.Join(dir, progressFile), 1<<10)
	if err != nil || json.Unmarshal(text, &d) != nil {
		return wire.OrderDownload{}
	}
	return d
}
