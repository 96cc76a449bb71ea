package operator

import (
	"fmt"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// keyDir has a keyRecord for each machine whose signing key this computer has learned itself.
const keyDir = "machine-keys"

// keyRecord takes precedence over the team's entry until that entry's key changes.
type keyRecord struct {
	Key   machinekey.Public `json:"key"`   // empty if the machine is known to sign nothing
	Since time.Time         `json:"since"` // when this computer has learned the key
}

// MachineKey returns the recorded signing key of a machine: this computer's, or else the team's. It is empty if there is
// none. It never comes from the plane (R37).
func (p *Plane) MachineKey(machine string) (machinekey.Public, error) {
	record, err := p.keyRecord(machine)
	return record.Key, err
}

func (p *Plane) keyRecord(machine string) (record keyRecord, err error) {
	if !wire.IsMachineID(machine) {
		return record, nil
	}
	shared, err := p.sharedMachines()
	if err != nil {
		return record, err
	}
	record = keyRecord{Key: shared[machine].Key, Since: shared[machine].KeySince}
	err = durable.ReadJSON(p.file(keyDir, machine), &record)
	return record, err
}

// OrderSigner returns the key that must have signed for an order. It is empty if no key is recorded. It is also empty if
// this computer has submitted the order before it had the key, because an older agent may have run it.
func (p *Plane) OrderSigner(machine, batch, order string) (machinekey.Public, error) {
	record, err := p.keyRecord(machine)
	if err != nil || record.Key == "" {
		return "", err
	}
	if at := p.submittedAt(machine, batch, order); !at.IsZero() && at.Before(record.Since) {
		return "", nil
	}
	return record.Key, nil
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
	return p.writeMachineKey(machine, keyRecord{key, time.Now().Truncate(time.Millisecond)})
}

func (p *Plane) writeMachineKey(machine string, record keyRecord) error {
	dir, err := p.subdir(keyDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), record)
}

// copyMachineKeys copies the keys from another Plane's state, without overwriting existing ones.
func (p *Plane) copyMachineKeys(from *Plane) error {
	if Exists(from.file(proofsFile)) {
		if err := p.expectProofs(); err != nil {
			return err
		}
	}
	for _, machine := range from.machinesIn(keyDir) {
		if Exists(p.file(keyDir, machine)) {
			continue
		}
		record, err := from.keyRecord(machine)
		if err != nil {
			return err
		}
		if err := p.writeMachineKey(machine, record); err != nil {
			return err
		}
	}
	return nil
}
