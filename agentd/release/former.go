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
	MachineID              string   `json:"machine"`
	PerMachineFileSessions []string `json:"sessions"`
}

// RecordFormerMachine must be called before the credential of a machine is replaced with that of another one.
func RecordFormerMachine(data, machine string) error {
	text, err := durable.ReadPrivate(filepath.Join(data, agentpath.ReleasesFile), maxFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot read the record of releases: %w", err)
	}

	var stored stateFile
	if json.Unmarshal(text, &stored) != nil {
		return nil // without a record, every release is installed again
	}

	note := formerMachine{MachineID: machine}
	for _, versions := range []map[string]Version{stored.Current, stored.Attempts} {
		for _, v := range versions {
			if v.EntryNumber != 0 || v.EntryUnnumbered {
				note.PerMachineFileSessions = append(note.PerMachineFileSessions, v.InstallSessionID)
			}
		}
	}

	text, _ = json.Marshal(note) // never fails: it has only strings
	return durable.WriteFile(filepath.Join(data, formerFile), text, 0o600)
}

// ForgetFormerIDVersions forgets the versions that RecordFormerMachine has listed, if the device now has another ID. The
// next ResolveAttempts saves that. It reports whether Current has changed.
func (k *Keeper) ForgetFormerIDVersions(machine string) bool {
	text, _ := durable.ReadPrivate(filepath.Join(filepath.Dir(k.StatePath), formerFile), maxFile) // most machines have no note
	var note formerMachine
	if json.Unmarshal(text, &note) != nil || machine == "" || machine == note.MachineID {
		return false
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	k.sessionsOfFormerID = note.PerMachineFileSessions
	k.formerMachineID.Store(&note.MachineID)
	before := len(k.state.Current)
	for name, v := range k.state.Current {
		if slices.Contains(note.PerMachineFileSessions, v.InstallSessionID) {
			k.state.FormerIDVersions[name] = v
			delete(k.state.Current, name)
		}
	}

	if len(k.state.Current) == before {
		return false
	}

	k.unsaved = true
	k.cacheCurrentVersions()
	return true
}

// ReleasesOfFormerID returns wire.CheckBody.ReleasesOfFormerID. It never waits for the disk. The caller must not change the slice.
func (k *Keeper) ReleasesOfFormerID() []wire.MachineRelease {
	if forgotten := k.releasesOfFormerID.Load(); forgotten != nil {
		return *forgotten
	}
	return nil
}

// FormerMachineID returns wire.CheckBody.FormerMachineID. It never waits for the disk.
func (k *Keeper) FormerMachineID() string {
	if id := k.formerMachineID.Load(); id != nil && len(k.ReleasesOfFormerID()) > 0 {
		return *id
	}
	return ""
}

func (k *Keeper) cacheFormerReleases() {
	maps.DeleteFunc(k.state.FormerIDVersions, func(_ string, v Version) bool { return v.IsRemoval() })

	var forgotten []wire.MachineRelease
	names := slices.Sorted(maps.Keys(k.state.FormerIDVersions))
	for _, name := range names[:min(len(names), wire.MaxReleases)] {
		forgotten = append(forgotten, wire.MachineRelease{ReleaseMark: k.state.FormerIDVersions[name].ReleaseMark})
	}
	k.releasesOfFormerID.Store(&forgotten)
}
