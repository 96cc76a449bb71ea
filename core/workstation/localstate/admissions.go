package localstate

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// Admissions stores the records of machines that are about to join.
type Admissions struct{ plane *Plane }

// Admissions returns the admissions that are stored for this plane.
func (p *Plane) Admissions() Admissions { return Admissions{p} }

// Admission holds the secrets from an admission file that this workstation created. When the machine joins, it sends
// its encryption key through the plane in encrypted form, and these secrets decrypt and verify it (see join.AdmissionOpener).
type Admission struct{ SealSecret, PrivateAgeKey secret.Text }

type admissionFile struct {
	Secret        string `json:"secret"`
	PrivateAgeKey string `json:"key"`
}

const admissionDir = "admissions"

// Get returns the stored secrets for a machine. They are empty if there are none.
func (s Admissions) Get(machine string) (Admission, error) {
	if !wire.IsMachineID(machine) {
		return Admission{}, nil
	}
	var f admissionFile
	err := durable.ReadJSON(s.plane.filePath(admissionDir, machine), &f)
	return Admission{secret.FromString(f.Secret), secret.FromString(f.PrivateAgeKey)}, err
}

// MachinesWithUnknownKey returns the IDs of the machines that this workstation or a colleague admitted in advance, and whose own
// encryption key is not known here yet.
func (s Admissions) MachinesWithUnknownKey() []string {
	var ids []string
	shared, _ := s.plane.TeamEntries().appliedEntries() // a later key lookup reports the error
	for id, m := range shared {
		if m.JoinAudienceKey != "" && m.AudienceKey == "" {
			ids = append(ids, id)
		}
	}
	ids = append(ids, s.plane.machineIDsInSubdir(admissionDir)...)
	slices.Sort(ids)
	return slices.Compact(ids)
}

// TeamSharesPublicKeys reports whether admissions' public keys are shared with colleagues. That requires a team whose member lists
// form a chain.
func (s Admissions) TeamSharesPublicKeys() bool { return Exists(s.plane.filePath(teamChainedFile)) }

// QueueOneTimeKeysForTeam queues an admission's public one-time keys for the team, so that colleagues can send the machine
// orders before it has joined.
func (s Admissions) QueueOneTimeKeysForTeam(machine string, keys join.PublicKeys) error {
	return s.plane.TeamChangeQueue().queueIfTeamHasChain(TeamChange{Kind: ChangeJoin, SubjectMachineOrHost: machine,
		Value: keys.AudienceKey.String(), JoinSigningKey: keys.SigningKey})
}

// OneTimePublicKeys returns the keys that this workstation or a colleague recorded with QueueOneTimeKeysForTeam, or the zero value.
func (s Admissions) OneTimePublicKeys(machine string) (join.PublicKeys, error) {
	shared, err := s.plane.TeamEntries().appliedEntries()
	if err != nil {
		return join.PublicKeys{}, err
	}
	change := TeamChange{Kind: ChangeJoin, SubjectMachineOrHost: machine,
		Value: shared[machine].JoinAudienceKey, JoinSigningKey: shared[machine].JoinSigningKey}
	if err := durable.ReadJSON(s.plane.filePath(teamPendingDir, change.fileName()), &change); err != nil || change.Value == "" {
		return join.PublicKeys{}, err
	}
	audienceKey, err := orderformat.ParseAudienceKey(change.Value)
	return join.PublicKeys{AudienceKey: audienceKey, SigningKey: change.JoinSigningKey}, err
}

// Save stores the secrets for a machine.
func (s Admissions) Save(machine string, a Admission) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	dir, err := s.plane.ensureSubdir(admissionDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), admissionFile{a.SealSecret.Reveal(), a.PrivateAgeKey.Reveal()})
}

// Remove removes the secrets for a machine.
func (s Admissions) Remove(machine string) error {
	if !wire.IsMachineID(machine) {
		return nil
	}
	return durable.Remove(s.plane.filePath(admissionDir, machine))
}

// copyAdmissions copies admission secrets from the state of another URL of the plane. It skips machines whose
// encryption key is already known.
func (s Admissions) copyAdmissions(from *Plane) error {
	all, err := os.ReadDir(from.filePath(admissionDir))
	if err != nil && !os.IsNotExist(err) {
		return err
	}

	for _, e := range all {
		known, err := s.plane.MachineKeys().AudienceKey(e.Name())
		if err != nil {
			return err
		}
		if known.Value != "" || !wire.IsMachineID(e.Name()) {
			continue
		}

		a, err := from.Admissions().Get(e.Name())
		if err != nil {
			return err
		}

		if err := s.Save(e.Name(), a); err != nil {
			return err
		}
	}

	return nil
}
