package localstate

import (
	"fmt"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// keyDir has a KeyRecord for each machine whose signing key this computer has learned itself.
const keyDir = "machine-keys"

// KeyRecord is a machine's signing key. This computer's own record takes precedence over the team's entry until that entry's key changes.
type KeyRecord struct {
	Key   machinekey.Public `json:"key"`   // empty if the machine is known to sign nothing
	Since time.Time         `json:"since"` // when this computer has learned the key
}

// Key returns the recorded signing key of a machine: this computer's, or else the team's. It is empty if there is
// none. It never comes from the plane (R37).
func (s Machines) Key(machine string) (machinekey.Public, error) {
	record, err := s.KeyRecord(machine)
	return record.Key, err
}

// KeyRecord is like Key, but also says since when this computer has the key.
func (s Machines) KeyRecord(machine string) (record KeyRecord, err error) {
	if !wire.IsMachineID(machine) {
		return record, nil
	}
	shared, err := s.plane.Entries().sharedMachines()
	if err != nil {
		return record, err
	}
	record = KeyRecord{Key: shared[machine].Key, Since: shared[machine].KeySince}
	err = durable.ReadJSON(s.plane.file(keyDir, machine), &record)
	return record, err
}

// KeepKey records a key that is proven to be the machine's, also for the team. An empty key says that the machine
// signs nothing.
func (s Machines) KeepKey(machine string, key machinekey.Public) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	if _, err := key.SSH(); err != nil && key != "" {
		return err
	}
	if old, err := s.Key(machine); err == nil && old == key {
		return nil
	}
	return s.changeMachineKey(machine, key)
}

// ForgetKey makes a machine's unsigned results and output count again. Only a later order or SSH connection
// teaches the key anew.
func (s Machines) ForgetKey(machine string) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	return s.changeMachineKey(machine, "")
}

func (s Machines) changeMachineKey(machine string, key machinekey.Public) error {
	if err := s.plane.Changes().noteForChainedTeam(TeamChange{Kind: ChangeKey, Subject: machine}); err != nil {
		return err
	}
	return s.writeMachineKey(machine, KeyRecord{key, time.Now().Truncate(time.Millisecond)})
}

func (s Machines) writeMachineKey(machine string, record KeyRecord) error {
	dir, err := s.plane.subdir(keyDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), record)
}

// copyMachineKeys copies the keys from another Plane's state, without overwriting existing ones.
func (s Machines) copyMachineKeys(from *Plane) error {
	if Exists(from.file(proofsFile)) {
		if err := s.ExpectProofs(); err != nil {
			return err
		}
	}
	for _, machine := range from.machinesIn(keyDir) {
		if Exists(s.plane.file(keyDir, machine)) {
			continue
		}
		record, err := from.Machines().KeyRecord(machine)
		if err != nil {
			return err
		}
		if err := s.writeMachineKey(machine, record); err != nil {
			return err
		}
	}
	return nil
}

// proofsFile exists if the plane is known to pass on the signatures of results, which a released plane drops. Nothing
// that the plane says removes the file, so it cannot switch the check off by posing as an old one.
const proofsFile = "passes-proofs"

// ExpectProofs records that the plane passes on the signatures of results.
func (s Machines) ExpectProofs() error {
	if s.plane.noState != nil || Exists(s.plane.file(proofsFile)) {
		return nil
	}
	return durable.WriteFile(s.plane.file(proofsFile), nil, 0o600)
}

// ExpectsProofs reports whether a result without any signature is suspect. A team with a chain needs a plane that passes
// on signatures.
func (s Machines) ExpectsProofs() bool {
	return Exists(s.plane.file(proofsFile)) || Exists(s.plane.file(teamChainedFile))
}
