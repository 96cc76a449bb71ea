package localstate

import (
	"fmt"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// signingKeyDir holds a SigningKeyRecord for each machine whose signing key this workstation learned directly, rather than from the
// team.
const signingKeyDir = "machine-keys"

// SigningKeyRecord is the public key with which a machine signs its results. This workstation's own record overrides the
// team's entry, until a colleague changes the key in that entry.
type SigningKeyRecord struct {
	Key        machinekey.Public `json:"key"`   // empty if the machine does not sign its results
	KnownSince time.Time         `json:"since"` // when this workstation learned the key
}

// SigningKey returns the recorded signing key of a machine: this workstation's, or else the team's. It is empty if there is
// none. fleet records a key only with proof that it is the machine's, never on the plane's word (R37).
func (k MachineKeys) SigningKey(machine string) (machinekey.Public, error) {
	record, err := k.SigningKeyRecord(machine)
	return record.Key, err
}

// SigningKeyRecord is like SigningKey, but also returns when this workstation learned the key.
func (k MachineKeys) SigningKeyRecord(machine string) (record SigningKeyRecord, err error) {
	if !wire.IsMachineID(machine) {
		return record, nil
	}
	shared, err := k.plane.TeamEntries().appliedEntries()
	if err != nil {
		return record, err
	}
	record = SigningKeyRecord{Key: shared[machine].SigningKey, KnownSince: shared[machine].SigningKeySince}
	err = durable.ReadJSON(k.plane.filePath(signingKeyDir, machine), &record)
	return record, err
}

// SaveSigningKey stores a machine's signing key, and queues it for the team. The caller must have verified that the key is the
// machine's. An empty key means that the machine does not sign its results.
func (k MachineKeys) SaveSigningKey(machine string, key machinekey.Public) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	if _, err := key.ParseSSHKey(); err != nil && key != "" {
		return err
	}
	if old, err := k.SigningKey(machine); err == nil && old == key {
		return nil
	}
	return k.queueAndWriteSigningKey(machine, key)
}

// ForgetSigningKey forgets a machine's signing key, so that fleet accepts unsigned results and output from it again. fleet
// relearns the key from a later order or SSH connection.
func (k MachineKeys) ForgetSigningKey(machine string) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	return k.queueAndWriteSigningKey(machine, "")
}

func (k MachineKeys) queueAndWriteSigningKey(machine string, key machinekey.Public) error {
	if err := k.plane.TeamChangeQueue().queueIfTeamHasChain(TeamChange{Kind: ChangeKey, SubjectMachineOrHost: machine}); err != nil {
		return err
	}
	return k.writeSigningKey(machine, SigningKeyRecord{key, time.Now().Truncate(time.Millisecond)})
}

func (k MachineKeys) writeSigningKey(machine string, record SigningKeyRecord) error {
	dir, err := k.plane.ensureSubdir(signingKeyDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), record)
}

// copySigningKeys copies the keys from another Plane's state, without overwriting existing ones.
func (k MachineKeys) copySigningKeys(from *Plane) error {
	for _, machine := range from.machineIDsInSubdir(signingKeyDir) {
		if Exists(k.plane.filePath(signingKeyDir, machine)) {
			continue
		}
		record, err := from.MachineKeys().SigningKeyRecord(machine)
		if err != nil {
			return err
		}
		if err := k.writeSigningKey(machine, record); err != nil {
			return err
		}
	}

	return nil
}
