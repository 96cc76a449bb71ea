package operator

import (
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// Admission holds the secrets that open the order address of a machine that this computer admitted in advance. They
// are the fields of a join.Opener.
type Admission struct{ Secret, Key secret.Text }

type admissionFile struct {
	Secret string `json:"secret"`
	Key    string `json:"key"`
}

const admissionDir = "admissions"

// Admission returns the stored secrets for a machine. They are empty if there are none.
func (p *Plane) Admission(machine string) (Admission, error) {
	if !wire.IsMachineID(machine) {
		return Admission{}, nil
	}
	var f admissionFile
	err := durable.ReadJSON(p.file(admissionDir, machine), &f)
	return Admission{secret.Of(f.Secret), secret.Of(f.Key)}, err
}

// Admitted returns the machines that this computer has admitted in advance, and whose address it has not opened yet.
func (p *Plane) Admitted() []string { return p.machinesIn(admissionDir) }

// KeepAdmission stores the secrets for a machine.
func (p *Plane) KeepAdmission(machine string, a Admission) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	dir, err := p.subdir(admissionDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), admissionFile{a.Secret.Reveal(), a.Key.Reveal()})
}

// ForgetAdmission removes the secrets for a machine.
func (p *Plane) ForgetAdmission(machine string) error {
	if !wire.IsMachineID(machine) {
		return nil
	}
	return durable.Remove(p.file(admissionDir, machine))
}

// copyAdmissions copies the secrets from another Plane's state, for the machines whose address is not known yet.
func (p *Plane) copyAdmissions(from *Plane) error {
	all, err := os.ReadDir(from.file(admissionDir))
	if err != nil && !os.IsNotExist(err) {
		return err
	}
	for _, e := range all {
		known, err := p.Address(e.Name())
		if err != nil {
			return err
		}
		if known.Value != "" || !wire.IsMachineID(e.Name()) {
			continue
		}
		a, err := from.Admission(e.Name())
		if err != nil {
			return err
		}
		if err := p.KeepAdmission(e.Name(), a); err != nil {
			return err
		}
	}
	return nil
}
