package operator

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

// MachineKey returns the recorded signing key of a machine: this computer's, or else the team's. It is empty if there is
// none. It never comes from the plane (R37).
func (p *Plane) MachineKey(machine string) (machinekey.Public, error) {
	record, err := p.KeyRecord(machine)
	return record.Key, err
}

// KeyRecord is like MachineKey, but also says since when this computer has the key.
func (p *Plane) KeyRecord(machine string) (record KeyRecord, err error) {
	if !wire.IsMachineID(machine) {
		return record, nil
	}
	shared, err := p.sharedMachines()
	if err != nil {
		return record, err
	}
	record = KeyRecord{Key: shared[machine].Key, Since: shared[machine].KeySince}
	err = durable.ReadJSON(p.file(keyDir, machine), &record)
	return record, err
}

// KeepMachineKey records a key that is proven to be the machine's, also for the team. An empty key says that the machine
// signs nothing.
func (p *Plane) KeepMachineKey(machine string, key machinekey.Public) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	if _, err := key.SSH(); err != nil && key != "" {
		return err
	}
	if old, err := p.MachineKey(machine); err == nil && old == key {
		return nil
	}
	return p.changeMachineKey(machine, key)
}

// ForgetMachineKey makes a machine's unsigned results and output count again. Only a later order or SSH connection
// teaches the key anew.
func (p *Plane) ForgetMachineKey(machine string) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	return p.changeMachineKey(machine, "")
}

func (p *Plane) changeMachineKey(machine string, key machinekey.Public) error {
	if err := p.noteForChainedTeam(TeamChange{Kind: ChangeKey, Subject: machine}); err != nil {
		return err
	}
	return p.writeMachineKey(machine, KeyRecord{key, time.Now().Truncate(time.Millisecond)})
}

func (p *Plane) writeMachineKey(machine string, record KeyRecord) error {
	dir, err := p.subdir(keyDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), record)
}

// copyMachineKeys copies the keys from another Plane's state, without overwriting existing ones.
func (p *Plane) copyMachineKeys(from *Plane) error {
	if Exists(from.file(proofsFile)) {
		if err := p.ExpectProofs(); err != nil {
			return err
		}
	}
	for _, machine := range from.machinesIn(keyDir) {
		if Exists(p.file(keyDir, machine)) {
			continue
		}
		record, err := from.KeyRecord(machine)
		if err != nil {
			return err
		}
		if err := p.writeMachineKey(machine, record); err != nil {
			return err
		}
	}
	return nil
}

// proofsFile exists if the plane is known to pass on the signatures of results, which a released plane drops. Nothing
// that the plane says removes the file, so it cannot switch the check off by posing as an old one.
const proofsFile = "passes-proofs"

// ExpectProofs records that the plane passes on the signatures of results.
func (p *Plane) ExpectProofs() error {
	if p.noState != nil || Exists(p.file(proofsFile)) {
		return nil
	}
	return durable.WriteFile(p.file(proofsFile), nil, 0o600)
}

// ExpectsProofs reports whether a result without any signature is suspect. A team with a chain needs a plane that passes
// on signatures.
func (p *Plane) ExpectsProofs() bool {
	return Exists(p.file(proofsFile)) || Exists(p.file(teamChainedFile))
}
