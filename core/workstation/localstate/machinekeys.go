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
func (s MachineKeys) SigningKey(machine string) (machinekey.Public, error) {
	record, err := s.SigningKeyRecord(machine)
	return record.Key, err
}

// SigningKeyRecord is like SigningKey, but also returns when this workstation learned the key.
func (s MachineKeys) SigningKeyRecord(machine string) (record SigningKeyRecord, err error) {
	if !wire.IsMachineID(machine) {
		return record, nil
	}
	shared, err := s.plane.TeamEntries().appliedEntries()
	if err != nil {
		return record, err
	}
	record = SigningKeyRecord{Key: shared[machine].SigningKey, KnownSince: shared[machine].SigningKeySince}
	err = durable.ReadJSON(s.plane.filePath(signingKeyDir, machine), &record)
	return record, err
}

// SaveSigningKey stores a machine's signing key, and queues it for the team. The caller must have verified that the key is the
// machine's. An empty key means that the machine does not sign its results.
func (s MachineKeys) SaveSigningKey(machine string, key machinekey.Public) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	if _, err := key.ParseSSHKey(); err != nil && key != "" {
		return err
	}
	if old, err := s.SigningKey(machine); err == nil && old == key {
		return nil
	}
	return s.queueAndWriteSigningKey(machine, key)
}

// ForgetSigningKey forgets a machine's signing key, so that fleet accepts unsigned results and output from it again. fleet
// relearns the key from a later order or SSH connection.
func (s MachineKeys) ForgetSigningKey(machine string) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	return s.queueAndWriteSigningKey(machine, "")
}

func (s MachineKeys) queueAndWriteSigningKey(machine string, key machinekey.Public) error {
	if err := s.plane.TeamChangeQueue().queueIfTeamHasChain(TeamChange{Kind: ChangeKey, SubjectMachineOrHost: machine}); err != nil {
		return err
	}
	return s.writeSigningKey(machine, SigningKeyRecord{key, time.Now().Truncate(time.Millisecond)})
}

func (s MachineKeys) writeSigningKey(machine string, record SigningKeyRecord) error {
	dir, err := s.plane.ensureSubdir(signingKeyDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), record)
}

// copySigningKeys copies the keys from another Plane's state, without overwriting existing ones.
func (s MachineKeys) copySigningKeys(from *Plane) error {
	for _, machine := range from.machineIDsInSubdir(signingKeyDir) {
		if Exists(s.plane.filePath(signingKeyDir, machine)) {
			continue
		}
		record, err := from.MachineKeys().SigningKeyRecord(machine)
		if err != nil {
			return err
		}
		if err := s.writeSigningKey(machine, record); err != nil {
			return err
		}
	}

	return nil
}
