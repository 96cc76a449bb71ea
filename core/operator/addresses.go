package operator

import (
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/durable"
	"fleet.example/fleet/core/wire"
)

// Address is what this computer has recorded about a machine's order address. The address never comes from
// the plane (R37). Each machine has a file of its own, because fleet compares the address at every
// three-way match and a person can have thousands of machines.
type Address struct {
	Name string `json:"name,omitempty"` // the machine's name; set only for manually entered addresses
	// Value is the text of an order.Address. It is empty if the agent is too old for orders.
	Value   string `json:"value"`
	Version string `json:"version,omitempty"` // the version of the agent that reported the address; empty if a person entered it
}

const addressDir = "addresses"

// Address returns the address of a machine, or an Address without a Value if none is known.
func (p *Plane) Address(machine string) (a Address, err error) {
	if !wire.IsMachineID(machine) {
		return a, nil
	}
	return a, durable.ReadJSON(filepath.Join(p.dir, addressDir, machine), &a)
}

// KeepAddress stores a machine's order address. It skips the write if the address is unchanged.
func (p *Plane) KeepAddress(machine string, a Address) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	if old, err := p.Address(machine); err == nil && old == a {
		return nil
	}
	dir, err := p.subdir(addressDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, machine), a)
}

// LearnAddress stores the order address and agent version that a machine reported in a three-way match. An
// agent reports an empty address just after it starts, so an empty value overwrites the stored address only if
// the version has changed.
func (p *Plane) LearnAddress(machine, value, version string) (Address, error) {
	known, err := p.Address(machine)
	if err != nil {
		return known, err
	}
	if value != "" || known.Version != version {
		known.Value, known.Version = value, version
	}
	return known, p.KeepAddress(machine, known)
}

// copyAddresses copies order addresses from another login, without overwriting existing ones. It continues
// after a failure and returns the first error.
func (p *Plane) copyAddresses(from *Plane) error {
	all, err := os.ReadDir(filepath.Join(from.dir, addressDir))
	if os.IsNotExist(err) {
		return nil
	}
	for _, e := range all {
		if !wire.IsMachineID(e.Name()) || Exists(filepath.Join(p.dir, addressDir, e.Name())) {
			continue
		}
		a, rerr := from.Address(e.Name())
		if rerr == nil {
			rerr = p.KeepAddress(e.Name(), a)
		}
		if err == nil {
			err = rerr
		}
	}
	return err
}
