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
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// MachineKeys stores each machine's encryption key and signing key.
type MachineKeys struct{ plane *Plane }

// MachineKeys returns the machine keys that are stored for this plane.
func (p *Plane) MachineKeys() MachineKeys { return MachineKeys{p} }

// AudienceKeyRecord is the stored form of what fleet needs to send a machine orders: its encryption key, and the audience
// that names the machine in a signed order. fleet never takes it on the plane's word, because the plane could
// substitute its own key (R37). It may travel through the plane when a machine joins, but only protected by a secret
// that the plane does not know.
//
// Each machine has its own file, because fleet reads the record on every connection and there may be thousands.
type AudienceKeyRecord struct {
	MachineName string `json:"name,omitempty"` // the name that the user or the team gave the machine; can be empty
	// Value is an orderformat.AudienceKey in string form. It is empty if the agent is too old to support orders.
	Value        string `json:"value"`
	AgentVersion string `json:"version,omitempty"` // the version of the agent that reported the key; empty if a user entered it
}

const audienceKeyDir = "addresses"

// AudienceKey returns a machine's encryption key from this workstation's own record, or else from the team's entry. The
// Value field is empty if neither has it.
func (k MachineKeys) AudienceKey(machine string) (a AudienceKeyRecord, err error) {
	if !wire.IsMachineID(machine) {
		return a, nil
	}
	if err := durable.ReadJSON(k.plane.filePath(audienceKeyDir, machine), &a); err != nil {
		return a, err
	}
	if a.Value != "" && a.MachineName != "" {
		return a, nil
	}
	shared, err := k.plane.TeamEntries().appliedEntries()
	a.MachineName = cmp.Or(a.MachineName, shared[machine].Name)
	a.Value = cmp.Or(a.Value, shared[machine].AudienceKey)
	return a, err
}

// MachineName returns the name that the team or this workstation last gave a machine, or "". It does not look at links.
func (k MachineKeys) MachineName(machine string) (string, error) {
	entry, err := k.plane.TeamEntries().Get(machine)
	if entry.Name != "" && !k.plane.TeamChangeQueue().Has(TeamChange{Kind: ChangeName, SubjectMachineOrHost: machine}) {
		return entry.Name, nil
	}

	own, ownErr := k.AudienceKey(machine)
	if err != nil {
		return own.MachineName, err
	}
	return own.MachineName, ownErr
}

// FindKnownMachine looks up a machine by its exact name or ID, among those that have a local AudienceKey record or a team
// entry. It sets only the MachineID and MachineName fields of the result.
func (k MachineKeys) FindKnownMachine(word string) (l Link, found bool, err error) {
	x := &k.plane.knownMachines
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.byIDOrName == nil {
		all, err := k.listKnownMachines()
		if err != nil {
			return l, false, err
		}
		x.byIDOrName = map[string][]Link{}
		for _, l := range all {
			x.byIDOrName[l.MachineID] = append(x.byIDOrName[l.MachineID], l)
			x.byIDOrName[l.MachineName] = append(x.byIDOrName[l.MachineName], l)
		}
	}

	return FindLink(x.byIDOrName[word], word, true)
}

// knownMachineIndex caches the machines' names, so that a command that looks up many of them reads the AudienceKey files only
// once.
type knownMachineIndex struct {
	mu         sync.Mutex
	byIDOrName map[string][]Link // by ID and by name; nil until the records are read, and after a write
}

func (k MachineKeys) listKnownMachines() ([]Link, error) {
	files, err := os.ReadDir(k.plane.filePath(audienceKeyDir))
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}

	shared, err := k.plane.TeamEntries().appliedEntries()
	if err != nil {
		return nil, err
	}

	ids := slices.Collect(maps.Keys(shared))
	for _, f := range files {
		if wire.IsMachineID(f.Name()) {
			ids = append(ids, f.Name())
		}
	}

	slices.Sort(ids)
	var all []Link
	for _, id := range slices.Compact(ids) {
		a, err := k.AudienceKey(id)
		if err != nil {
			return nil, err
		}
		all = append(all, Link{MachineID: id, MachineName: a.MachineName})
	}

	return all, nil
}

// SaveAudienceKey stores a machine's encryption key, and queues the change for the team. It does nothing if the record is
// unchanged.
func (k MachineKeys) SaveAudienceKey(machine string, a AudienceKeyRecord) error {
	if !wire.IsMachineID(machine) {
		return fmt.Errorf("%q is not a machine ID", machine)
	}

	old, err := k.AudienceKey(machine)
	if err == nil && old == a {
		return nil
	}

	if a.Value != old.Value || a.MachineName != old.MachineName {
		if err := k.plane.TeamChangeQueue().Queue(TeamChange{Kind: ChangeAudienceKey, SubjectMachineOrHost: machine}); err != nil {
			return err
		}
	}

	return k.writeAudienceKey(machine, a)
}

func (k MachineKeys) writeAudienceKey(machine string, a AudienceKeyRecord) error {
	dir, err := k.plane.ensureSubdir(audienceKeyDir)
	if err != nil {
		return err
	}
	err = writeJSON(filepath.Join(dir, machine), a)
	k.plane.knownMachines.mu.Lock()
	defer k.plane.knownMachines.mu.Unlock()
	k.plane.knownMachines.byIDOrName = nil
	return err
}

// SaveReportedKeys stores the encryption key, signing key and agent version that a machine reported over a verified SSH
// connection.
//
// An agent reports no encryption key if it is too old for orders, but also if it has only just started. So an empty key
// replaces the stored one only when the agent's version has changed.
func (k MachineKeys) SaveReportedKeys(machine string, id wire.Identity) (AudienceKeyRecord, error) {
	known, err := k.AudienceKey(machine)
	if err != nil {
		return known, err
	}

	value := orderformat.AudienceKeyFromIdentity(id)
	if value != "" || known.AgentVersion != id.AgentVersion {
		known.Value, known.AgentVersion = value, id.AgentVersion
	}

	if value != "" {
		if err := k.SaveSigningKey(machine, machinekey.Public(id.SigningKey)); err != nil {
			return known, err
		}
	}

	return known, k.SaveAudienceKey(machine, known)
}

// copyAudienceKeys copies the encryption keys and unused admissions from the state of another URL of the plane, without
// overwriting existing keys. It continues after a failure and returns the first error.
func (k MachineKeys) copyAudienceKeys(from *Plane) error {
	all, err := os.ReadDir(from.filePath(audienceKeyDir))
	if os.IsNotExist(err) {
		return nil
	}

	for _, e := range all {
		if !wire.IsMachineID(e.Name()) || Exists(k.plane.filePath(audienceKeyDir, e.Name())) {
			continue
		}
		a, rerr := from.MachineKeys().AudienceKey(e.Name())
		if rerr == nil {
			rerr = k.writeAudienceKey(e.Name(), a)
		}
		if err == nil {
			err = rerr
		}
	}

	admissionsErr := k.plane.Admissions().copyAdmissions(from)
	if err != nil {
		return err
	}
	return admissionsErr
}

// ForgetDeletedMachines removes the links, encryption keys and unused admissions of machines that were deleted at the plane.
func (k MachineKeys) ForgetDeletedMachines(ctx context.Context, machines ...string) error {
	if err := k.plane.TeamChangeQueue().queueForMachines(ChangeDeleted, machines); err != nil {
		return err
	}

	for _, dir := range []string{admissionDir, audienceKeyDir} {
		for _, id := range machines {
			if !wire.IsMachineID(id) {
				continue
			}
			if err := os.Remove(k.plane.filePath(dir, id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}

	return k.plane.Links().Remove(ctx, machines...)
}
