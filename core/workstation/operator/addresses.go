package operator

import (
	"cmp"
	"fmt"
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
func (p *Plane) Address(machine string) (a Address, err error) {
	if !wire.IsMachineID(machine) {
		return a, nil
	}
	if err := durable.ReadJSON(p.file(addressDir, machine), &a); err != nil || a.Value != "" && a.Name != "" {
		return a, err
	}
	shared, err := p.sharedMachines()
	a.Name = cmp.Or(a.Name, shared[machine].Name)
	a.Value = cmp.Or(a.Value, shared[machine].Address)
	return a, err
}

// FindAddressed looks up a machine by its exact name or ID. It searches only machines that have a stored order
// address. Only the fields Machine and Name of the result are set.
func (p *Plane) FindAddressed(word string) (l Link, found bool, err error) {
	x := &p.addressed
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byWord == nil {
		all, err := p.readAddressed()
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

func (p *Plane) readAddressed() ([]Link, error) {
	files, err := os.ReadDir(p.file(addressDir))
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	shared, err := p.sharedMachines()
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
		a, err := p.Address(id)
		if err != nil {
			return nil, err
		}
		all = append(all, Link{Machine: id, Name: a.Name})
	}
	return all, nil
}

// KeepAddress stores a machine's order address. It skips the write if the address is unchanged.
func (p *Plane) KeepAddress(machine string, a Address) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}
	old, err := p.Address(machine)
	if err == nil && old == a {
		return nil
	}
	if a.Value != old.Value || a.Name != old.Name {
		if err := p.NoteForTeam(TeamChange{Kind: ChangeAddress, Subject: machine}); err != nil {
			return err
		}
	}
	return p.writeAddress(machine, a)
}

func (p *Plane) writeAddress(machine string, a Address) error {
	dir, err := p.subdir(addressDir)
	if err != nil {
		return err
	}
	err = writeJSON(filepath.Join(dir, machine), a)
	p.addressed.mu.Lock()
	defer p.addressed.mu.Unlock()
	p.addressed.byWord = nil
	return err
}

// LearnAddress stores the order address, signing key and agent version that a machine reported over a verified SSH
// connection. An empty address overwrites the stored one only if the version has changed, because an agent that has just
// started also reports an empty address.
func (p *Plane) LearnAddress(machine string, id wire.Identity) (Address, error) {
	known, err := p.Address(machine)
	if err != nil {
		return known, err
	}
	value := order.AddressOf(id)
	if value != "" || known.Version != id.Version {
		known.Value, known.Version = value, id.Version
	}
	if value != "" {
		if err := p.KeepMachineKey(machine, machinekey.Public(id.SigningKey)); err != nil {
			return known, err
		}
	}
	return known, p.KeepAddress(machine, known)
}

// copyAddresses copies order addresses from another Plane's state, without overwriting existing ones. It
// continues after a failure and returns the first error.
func (p *Plane) copyAddresses(from *Plane) error {
	all, err := os.ReadDir(from.file(addressDir))
	if os.IsNotExist(err) {
		return nil
	}
	for _, e := range all {
		if !wire.IsMachineID(e.Name()) || Exists(p.file(addressDir, e.Name())) {
			continue
		}
		a, rerr := from.Address(e.Name())
		if rerr == nil {
			rerr = p.writeAddress(e.Name(), a)
		}
		if err == nil {
			err = rerr
		}
	}
	admissionsErr := p.copyAdmissions(from)
	keysErr := p.copyMachineKeys(from)
	return cmp.Or(err, admissionsErr, keysErr)
}
