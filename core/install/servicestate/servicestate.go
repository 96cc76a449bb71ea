// Package servicestate is the record of which service files fleet wrote on a machine, and for which version. Package
// steps writes it, and agentd reads it to learn whether the files belong to its version.
//
// The agent's account can write the file, so root must never take a path or a file's content from it.
//
// The package must not know plugins, because agentd imports it.
package servicestate

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Files in the data directory.
const (
	File = "service-files.json"
	// JournalFile exists while the service files are being changed, and until an interrupted change is undone.
	JournalFile = "service-change.json"
)

// MaxSize limits File, in bytes.
const MaxSize = 64 << 10

// State is the content of File. Installations by released programs have none.
type State struct {
	// AppliedVersionID is the content hash of the version whose files were last applied, or last tried if OutdatedWarning is set.
	AppliedVersionID string            `json:"version"`
	WrittenFiles     []FileHash        `json:"written"`
	DetectionDetails map[string]string `json:"details,omitempty"` // see sdk.Detection.Details
	// FilesUnproven means that files may have been written under which the agent has not checked in yet.
	FilesUnproven bool `json:"unproven,omitempty"`
	// OutdatedWarning is the warning that explains why the files of an earlier version are still in place.
	OutdatedWarning *wire.Blocker `json:"outdated,omitempty"`
}

// FileHash identifies the content of one service file.
type FileHash struct {
	Path   string `json:"path"`
	SHA256 string `json:"sha256"`
}

// HashFile returns the entry for a file's content.
func HashFile(path string, content []byte) FileHash {
	return FileHash{Path: path, SHA256: fmt.Sprintf("%x", sha256.Sum256(content))}
}

// IsEdited reports whether fleet wrote this file with other content.
func (s State) IsEdited(path string, content []byte) bool {
	known := slices.ContainsFunc(s.WrittenFiles, func(w FileHash) bool { return w.Path == path })
	return known && !slices.Contains(s.WrittenFiles, HashFile(path, content))
}

// OverwriteHint returns the hint for an agent that does not start under an edited file, or "" if no file is edited. It
// names the machine with the placeholder of fault.FillMachineName.
func (s State) OverwriteHint(read func(path string) ([]byte, error)) string {
	for _, w := range s.WrittenFiles {
		if content, _ := read(w.Path); len(content) > 0 && s.IsEdited(w.Path, content) {
			return "to replace the edited " + w.Path + " and keep a backup, run: fleet update MACHINE --overwrite-service-files"
		}
	}
	return ""
}

// Parse returns the zero State for a damaged file, which is then treated like a missing one.
func Parse(b []byte) State {
	var s State
	if len(b) > MaxSize || json.Unmarshal(b, &s) != nil {
		return State{}
	}
	return s
}

// Encode returns the content of File.
func (s State) Encode() []byte {
	b, _ := json.MarshalIndent(s, "", "  ") // cannot fail for these types
	return append(b, '\n')
}

// Read reads the state in a data directory on this machine.
func Read(data string) State {
	b, _ := durable.ReadPrivate(filepath.Join(data, File), MaxSize)
	return Parse(b)
}

// NeedsApply reports whether the machine should try by itself to apply the files of a version. Unless `retry` is set, it
// tries only once for each version, because a failed attempt restarts the agent.
func NeedsApply(data, version string, retry bool) bool {
	if _, err := os.Lstat(filepath.Join(data, JournalFile)); err == nil {
		return true
	}
	s := Read(data)
	retriesFailure := retry && s.OutdatedWarning != nil
	return s.AppliedVersionID != version || retriesFailure
}
