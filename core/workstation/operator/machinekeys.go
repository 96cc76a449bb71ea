package operator

import (
	"fmt"
	"path/filepath"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// keyDir has a keyRecord for each machine whose signing key this computer has learned itself.
const keyDir = "machine-keys"

// keyRecord takes precedence over the team's entry until that entry's key changes.
type keyRecord struct {
	Key machinekey.Public `json:"key"` // empty if the machine is known to sign nothing
}

// MachineKey returns the recorded signing key of a machine: this computer's, or else the team's. It is empty if there is
// none. It never comes from the plane (R37).
func (p *Plane) MachineKey(machine string) (machinekey.Public, error) {
	if !wire.IsMachineID(machine) {
		return "", nil
	}
	shared, err := p.sharedMachines()
	if err != nil {
		return "", err
	}
	record := keyRecord{Key: shared[machine].Key}
	err = durable.ReadJSON(p.file(keyDir, machine), &record)
	return record.Key, err
}

// KeepMachineKey records a key that is proven to be the machine's, also for the team. An empty key says that the machine
// signs nothing, so that its unsigned results count again.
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
	if err := p.noteForChainedTeam(TeamChange{Kind: ChangeKey, Subject: machine}); err != nil {
		return err
	}
	return p.writeMachineKey(machine, key)
}

func (p *Plane) writeMachineKey(machine string, key machinekey.Public) error {
	dir, err := p.subdir(keyDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), keyRecord{key})
}

// copyMachineKeys copies the keys from another Plane's state, without overwriting existing ones.
func (p *Plane) copyMachineKeys(from *Plane) error {
	for _, machine := range from.machinesIn(keyDir) {
		if Exists(p.file(keyDir, machine)) {
			continue
		}
		key, err := from.MachineKey(machine)
		if err != nil {
			return err
		}
		if err := p.writeMachineKey(machine, key); err != nil {
			return err
		}
	}
	return nil
}
