package localstate

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
)

// Relays stores the relayed connections that may still be open.
type Relays struct{ plane *Plane }

// Relays returns the relayed connections that are stored for this plane.
func (p *Plane) Relays() Relays { return Relays{p} }

// Relay records a relayed connection, so that later commands can reuse it instead of sending the machine another
// order. Pass contains an SSH key that works only for this connection.
type Relay struct {
	Machine string               `json:"machine"`
	OrderID string               `json:"order"`
	Until   time.Time            `json:"until"`
	Pass    wire.RelayClientPass `json:"pass"`
}

const relayDir = "meetings"

// Get returns the stored relayed connection to a machine, or nil. It deletes an expired record.
func (r Relays) Get(machine string) *Relay {
	var m *Relay
	if !wire.IsMachineID(machine) || durable.ReadJSON(r.plane.filePath(relayDir, machine), &m) != nil || m == nil {
		return nil // a new relayed connection will overwrite a damaged record
	}
	if time.Now().After(m.Until) {
		r.Remove(m)
		return nil
	}
	return m
}

// All returns the stored relayed connections that have not expired.
func (r Relays) All() (all []*Relay) {
	for _, machine := range r.plane.machineIDsInSubdir(relayDir) {
		if m := r.Get(machine); m != nil {
			all = append(all, m)
		}
	}
	return all
}

// Save writes a record. The caller holds Lock.
func (r Relays) Save(m *Relay) error { return writeJSON(r.plane.filePath(relayDir, m.Machine), m) }

// Remove removes the record of m, unless a newer connection has replaced it. It ignores errors, because a stale record
// only costs the next command one request.
func (r Relays) Remove(m *Relay) {
	var stored Relay
	if durable.ReadJSON(r.plane.filePath(relayDir, m.Machine), &stored) == nil && stored.OrderID == m.OrderID {
		os.Remove(r.plane.filePath(relayDir, m.Machine))
	}
}

// Lock lets only one command at a time request relayed connections, so that commands that start together share a
// connection instead of each opening one.
func (r Relays) Lock(ctx context.Context) (unlock func(), err error) {
	dir, err := r.plane.ensureSubdir(relayDir)
	if err != nil {
		return nil, err
	}

	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	err = filelock.WaitLock(ctx, lock, 3*time.Minute, 20*time.Millisecond) // the holder may be waiting for the user to touch a security key
	if errors.Is(err, filelock.ErrHeld) {
		err = errors.New("another command has been waiting for a relayed connection for three minutes")
	}
	if err != nil {
		lock.Close()
		return nil, err
	}

	return func() { lock.Close() }, nil
}

const relayDepotFile = "meeting-depot.json"

// SaveRelayDepot stores which built-in depot relays connections when the main depot is an S3 bucket, which cannot
// relay. A nil location removes the setting.
func (d Dirs) SaveRelayDepot(location *depot.Location) error {
	path, err := d.stateFile(relayDepotFile)
	if err != nil {
		return err
	}
	if location == nil {
		return durable.Remove(path)
	}
	return writeJSON(path, location)
}

// RelayDepot returns the depot that SaveRelayDepot stored, or nil.
func (d Dirs) RelayDepot() (*depot.Location, error) {
	path, err := d.stateFile(relayDepotFile)
	if err != nil || !Exists(path) {
		return nil, nil
	}
	var beside depot.Location
	return &beside, durable.ReadJSON(path, &beside)
}
