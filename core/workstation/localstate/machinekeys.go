package localstate

import (
	"fmt"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// keyDir holds a KeyRecord for each machine whose signing key this workstation learned directly, rather than from the
// team.
const keyDir = "machine-keys"

// KeyRecord is the public key with which a machine signs its results. This workstation's own record overrides the
// team's entry, until a colleague changes the key in that entry.
type KeyRecord struct {
	Key   machinekey.Public `json:"key"`   // empty if the machine does not sign its results
	Since time.Time         `json:"since"` // when this workstation learned the key
}

// Key returns the recorded signing key of a machine: this workstation's, or else the team's. It is empty if there is
// none. fleet records a key only with proof that it is the machine's, never on the plane's word (R37).
func (s Machines) Key(machine string) (machinekey.Public, error) {
	record, err := s.KeyRecord(machine)
	return record.Key, err
}

// KeyRecord is like Key, but also returns when this workstation learned the key.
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

// KeepKey stores a machine's signing key, and queues it for the team. The caller must have verified that the key is the
// machine's. An empty key means that the machine does not sign its results.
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

// ForgetKey forgets a machine's signing key, so that fleet accepts unsigned results and output from it again. fleet
// relearns the key from a later order or SSH connection.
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

// proofsFile exists once the plane is known to forward machines' signatures on results. Older planes drop them, so
// fleet must tolerate unsigned results from those. No response from the plane removes the file, so a compromised plane
// cannot disable the check by pretending to be old.
const proofsFile = "passes-proofs"

// ExpectProofs records that the plane forwards machines' signatures on results.
func (s Machines) ExpectProofs() error {
	if s.plane.noState != nil || Exists(s.plane.file(proofsFile)) {
		return nil
	}
	return durable.WriteFile(s.plane.file(proofsFile), nil, 0o600)
}

// ExpectsProofs reports whether the plane should be forwarding machines' signatures on results, so that a missing one
// is suspicious. It is always true for a team with a chain, which requires a plane that is new enough.
func (s Machines) ExpectsProofs() bool {
	return Exists(s.plane.file(proofsFile)) || Exists(s.plane.file(teamChainedFile))
}
