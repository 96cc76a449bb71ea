package shim

import (
	"encoding/json"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// These files hold a wire.OrderDownload. They are only for reports, so they are not flushed.
const (
	// ProgressFile says how far the files of the session's order have arrived.
	ProgressFile = PhasesDir + "/progress"
	// DownloadedFile says how much was downloaded for them in the end. It outlasts the command.
	DownloadedFile = "downloaded"
)

// WriteDownloadStatus writes one of these files in a session's directory.
func WriteDownloadStatus(dir, name string, d wire.OrderDownload) error {
	path := filepath.Join(dir, name)
	text, _ := json.Marshal(d) // never fails: it has only numbers and a string
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// ReadDownloadStatus returns what WriteDownloadStatus has recorded, or the zero value.
func ReadDownloadStatus(dir, name string) wire.OrderDownload {
	var d wire.OrderDownload
	text, err := durable.ReadPrivate(filepath.Join(dir, name), 1<<10)
	if err != nil || json.Unmarshal(text, &d) != nil {
		return wire.OrderDownload{}
	}
	return d
}

// IsDownloading reports whether the session's order has been downloading its files for some seconds, and has not finished.
func IsDownloading(dir string) bool {
	return HasMarker(dir, ProgressFile) && !HasMarker(dir, DownloadedFile)
}
