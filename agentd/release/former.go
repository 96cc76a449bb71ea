package release

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// A per-machine file belongs to the machine that it was sent to. A device that enrolls under a new ID therefore forgets the
// versions that came with one, so that they are installed again. Their software is still on the disk, so the device reports
// them separately until then. Older planes and workstations ignore that report, and install as on an empty device.
//
// Only the agent may write the record of releases, and it can be down or too old during the enrollment. The enrolling process
// therefore leaves a note. The note names sessions, so it never affects a later installation, and can stay.

// formerFile is the note's name in the data directory.
const formerFile = "releases-former.json"

// formerMachine is the content of formerFile.
type formerMachine struct {
	Machine  string   `json:"machine"`
	Sessions []string `json:"sessions"`
}

// RecordFormerMachine must be called before the credential of a machine is replaced with that of another one.
func RecordFormerMachine(data, machine string) error {
	text, err := durable.ReadPrivate(filepath.Join(data, agentpath.ReleasesFile), maxFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot read the record of releases: %w", err)
	}

	var stored document
	if json.Unmarshal(text, &stored) != nil {
		return nil // without a record, every release is installed again
	}

	note := formerMachine{Machine: machine}
	for _, versions := range []map[string]Version{stored.Current, stored.Attempts} {
		for _, v := range versions {
			if v.Entry != 0 || v.Unnumbered {
				note.Sessions = append(note.Sessions, v.Session)
			}
		}
	}

	text, _ = json.Marshal(note) // never fails: it has only strings
	return durable.WriteFile(filepath.Join(data, formerFile), text, 0o600)
}

// ForgetFormer forgets the versions that RecordFormerMachine has listed, if the device now has another ID. The next ResolveAttempts saves that.
// It reports whether Current has changed.
func (k *Keeper) ForgetFormer(machine string) bool {
	text, _ := durable.ReadPrivate(filepath.Join(filepath.Dir(k.File), formerFile), maxFile) // most machines have no note
	var note formerMachine
	if json.Unmarshal(text, &note) != nil || machine == "" || machine == note.Machine {
		return false
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	k.formerSessions = note.Sessions
	k.formerID.Store(&note.Machine)
	before := len(k.doc.Current)
	for name, v := range k.doc.Current {
		if slices.Contains(note.Sessions, v.Session) {
			k.doc.Former[name] = v
			delete(k.doc.Current, name)
		}
	}

	if len(k.doc.Current) == before {
		return false
	}

	k.unsaved = true
	k.publishCurrent()
	return true
}

// FormerReleases returns wire.CheckBody.FormerReleases. It never waits for the disk. The caller must not change the slice.
func (k *Keeper) FormerReleases() []wire.MachineRelease {
	if forgotten := k.formerReleases.Load(); forgotten != nil {
		return *forgotten
	}
	return nil
}

// FormerID returns wire.CheckBody.FormerID. It never waits for the disk.
func (k *Keeper) FormerID() string {
	if id := k.formerID.Load(); id != nil && len(k.FormerReleases()) > 0 {
		return *id
	}
	return ""
}

func (k *Keeper) publishFormer() {
	maps.DeleteFunc(k.doc.Former, func(_ string, v Version) bool { return v.IsRemoval() })

	var forgotten []wire.MachineRelease
	names := slices.Sorted(maps.Keys(k.doc.Former))
	for _, name := range names[:min(len(names), wire.MaxReleases)] {
		forgotten = append(forgotten, wire.MachineRelease{ReleaseMark: k.doc.Former[name].ReleaseMark})
	}
	k.formerReleases.Store(&forgotten)
}
