package localstate

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// Admissions has the records of machines that are about to join.
type Admissions struct{ plane *Plane }

// Admissions returns that part of the plane's state.
func (p *Plane) Admissions() Admissions { return Admissions{p} }

// Admission holds the secrets that open the order address of a machine that this computer admitted in advance. They
// are the fields of a join.Opener.
type Admission struct{ Secret, Key secret.Text }

type admissionFile struct {
	Secret string `json:"secret"`
	Key    string `json:"key"`
}

const admissionDir = "admissions"

// Get returns the stored secrets for a machine. They are empty if there are none.
func (s Admissions) Get(machine string) (Admission, error) {
	if !wire.IsMachineID(machine) {
		return Admission{}, nil
	}
	var f admissionFile
	err := durable.ReadJSON(s.plane.file(admissionDir, machine), &f)
	return Admission{secret.Of(f.Secret), secret.Of(f.Key)}, err
}

// Admitted returns the machines that this computer or its team has admitted in advance, and whose address it has not
// opened yet.
func (s Admissions) Admitted() []string {
	var ids []string
	shared, _ := s.plane.Entries().sharedMachines() // the command that needs an address reports the error
	for id, m := range shared {
		if m.JoinAddress != "" && m.Address == "" {
			ids = append(ids, id)
		}
	}
	ids = append(ids, s.plane.machinesIn(admissionDir)...)
	slices.Sort(ids)
	return slices.Compact(ids)
}

// AreShared reports whether the plane has a team whose entries can hold one-time keys.
func (s Admissions) AreShared() bool { return Exists(s.plane.file(teamChainedFile)) }

// NoteOneTimeKeys gives the team the public one-time keys in an admission.
func (s Admissions) NoteOneTimeKeys(machine string, keys join.Keys) error {
	return s.plane.Changes().noteForChainedTeam(TeamChange{Kind: ChangeJoin, Subject: machine, Value: keys.Address.String(), Key: keys.Signing})
}

// OneTimeKeys returns what a member has given to NoteOneTimeKeys, or the zero value.
func (s Admissions) OneTimeKeys(machine string) (join.Keys, error) {
	shared, err := s.plane.Entries().sharedMachines()
	if err != nil {
		return join.Keys{}, err
	}
	change := TeamChange{Kind: ChangeJoin, Subject: machine, Value: shared[machine].JoinAddress, Key: shared[machine].JoinKey}
	if err := durable.ReadJSON(s.plane.file(teamPendingDir, change.file()), &change); err != nil || change.Value == "" {
		return join.Keys{}, err
	}
	address, err := order.ParseAddress(change.Value)
	return join.Keys{Address: address, Signing: change.Key}, err
}

// Keep stores the secrets for a machine.
func (s Admissions) Keep(machine string, a Admission) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	dir, err := s.plane.subdir(admissionDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), admissionFile{a.Secret.Reveal(), a.Key.Reveal()})
}

// Forget removes the secrets for a machine.
func (s Admissions) Forget(machine string) error {
	if !wire.IsMachineID(machine) {
		return nil
	}
	return durable.Remove(s.plane.file(admissionDir, machine))
}

// copyAdmissions copies the secrets from another Plane's state, for the machines whose address is not known yet.
func (s Admissions) copyAdmissions(from *Plane) error {
	all, err := os.ReadDir(from.file(admissionDir))
	if err != nil && !os.IsNotExist(err) {
		return err
	}
	for _, e := range all {
		known, err := s.plane.Machines().Address(e.Name())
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
		if err := s.Keep(e.Name(), a); err != nil {
			return err
		}
	}
	return nil
}
