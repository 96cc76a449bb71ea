package localstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Machines has the order addresses and signing keys of machines.
type Machines struct{ plane *Plane }

// Machines returns that part of the plane's state.
func (p *Plane) Machines() Machines { return Machines{p} }

// Address is the local record of a machine's order address, which fleet needs to sign and encrypt orders for that
// machine. It is never taken from the plane (R37). Each machine's address is in a separate file, because fleet reads
// it on every connection and there may be thousands of machines.
type Address struct {
	Name string `json:"name,omitempty"` // the machine's name; not set if the address was learned over SSH
	// Value is an order.Address in string form. It is empty if the agent is too old to support orders.
	Value   string `json:"value"`
	Version string `json:"version,omitempty"` // the version of the agent that reported the address; empty if a person entered it
}

const addressDir = "addresses"

// Address returns a machine's stored order address, or else the team's. The Value field is empty if there is none.
func (s Machines) Address(machine string) (a Address, err error) {
	if !wire.IsMachineID(machine) {
		return a, nil
	}
	if err := durable.ReadJSON(s.plane.file(addressDir, machine), &a); err != nil || (a.Value != "" && a.Name != "") {
		return a, err
	}
	shared, err := s.plane.Entries().sharedMachines()
	a.Name = cmp.Or(a.Name, shared[machine].Name)
	a.Value = cmp.Or(a.Value, shared[machine].Address)
	return a, err
}

// FindAddressed looks up a machine by its exact name or ID. It searches only machines that have a stored order
// address. Only the fields Machine and Name of the result are set.
func (s Machines) FindAddressed(word string) (l Link, found bool, err error) {
	x := &s.plane.addressed
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byWord == nil {
		all, err := s.readAddressed()
		if err != nil {
			return l, false, err
		}
		x.byWord = map[string][]Link{}
		for _, l := range all {
			x.byWord[l.Machine] = append(x.byWord[l.Machine], l)
			x.byWord[l.Name] = append(x.byWord[l.Name], l)
		}
	}
	return FindLink(x.byWord[word], word, true)
}

// addressIndex lets a command read the addresses once for all of its names.
type addressIndex struct {
	mu     sync.Mutex
	byWord map[string][]Link // by ID and by name; nil until the addresses are read, and after a write
}

func (s Machines) readAddressed() ([]Link, error) {
	files, err := os.ReadDir(s.plane.file(addressDir))
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	shared, err := s.plane.Entries().sharedMachines()
	if err != nil {
		return nil, err
	}
	ids := slices.Collect(maps.Keys(shared))
	for _, f := range files {
		ids = append(ids, f.Name())
	}
	slices.Sort(ids)
	var all []Link
	for _, id := range slices.Compact(ids) {
		a, err := s.Address(id)
		if err != nil {
			return nil, err
		}
		all = append(all, Link{Machine: id, Name: a.Name})
	}
	return all, nil
}

// KeepAddress stores a machine's order address. It skips the write if the address is unchanged.
func (s Machines) KeepAddress(machine string, a Address) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	old, err := s.Address(machine)
	if err == nil && old == a {
		return nil
	}
	if a.Value != old.Value || a.Name != old.Name {
		if err := s.plane.Changes().Note(TeamChange{Kind: ChangeAddress, Subject: machine}); err != nil {
			return err
		}
	}
	return s.writeAddress(machine, a)
}

func (s Machines) writeAddress(machine string, a Address) error {
	dir, err := s.plane.subdir(addressDir)
	if err != nil {
		return err
	}
	err = writeJSON(filepath.Join(dir, machine), a)
	s.plane.addressed.mu.Lock()
	defer s.plane.addressed.mu.Unlock()
	s.plane.addressed.byWord = nil
	return err
}

// LearnAddress stores the order address, signing key and agent version that a machine reported over a verified SSH
// connection. An empty address overwrites the stored one only if the version has changed, because an agent that has just
// started also reports an empty address.
func (s Machines) LearnAddress(machine string, id wire.Identity) (Address, error) {
	known, err := s.Address(machine)
	if err != nil {
		return known, err
	}
	value := order.AddressOf(id)
	if value != "" || known.Version != id.Version {
		known.Value, known.Version = value, id.Version
	}
	if value != "" {
		if err := s.KeepKey(machine, machinekey.Public(id.SigningKey)); err != nil {
			return known, err
		}
	}
	return known, s.KeepAddress(machine, known)
}

// copyAddresses copies order addresses from another Plane's state, without overwriting existing ones. It
// continues after a failure and returns the first error.
func (s Machines) copyAddresses(from *Plane) error {
	all, err := os.ReadDir(from.file(addressDir))
	if os.IsNotExist(err) {
		return nil
	}
	for _, e := range all {
		if !wire.IsMachineID(e.Name()) || Exists(s.plane.file(addressDir, e.Name())) {
			continue
		}
		a, rerr := from.Machines().Address(e.Name())
		if rerr == nil {
			rerr = s.writeAddress(e.Name(), a)
		}
		if err == nil {
			err = rerr
		}
	}
	admissionsErr := s.plane.Admissions().copyAdmissions(from)
	keysErr := s.copyMachineKeys(from)
	return cmp.Or(err, admissionsErr, keysErr)
}

// Forget removes the links, addresses and unused admissions of machines that were deleted at the plane.
func (s Machines) Forget(ctx context.Context, machines ...string) error {
	if err := s.plane.Changes().noteMachines(ChangeDeleted, machines); err != nil {
		return err
	}
	for _, dir := range []string{admissionDir, addressDir} {
		for _, id := range machines {
			if !wire.IsMachineID(id) {
				continue
			}
			if err := os.Remove(s.plane.file(dir, id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return s.plane.Links().Remove(ctx, machines...)
}
