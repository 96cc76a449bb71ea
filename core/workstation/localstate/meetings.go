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

// Meetings has the meetings that may be open.
type Meetings struct{ plane *Plane }

// Meetings returns that part of the plane's state.
func (p *Plane) Meetings() Meetings { return Meetings{p} }

// Meeting is the local record of a meeting that may be open, so that further commands need no order. It contains the key
// that logs in there, and nowhere else.
type Meeting struct {
	Machine string           `json:"machine"`
	Order   string           `json:"order"`
	Until   time.Time        `json:"until"`
	Pass    wire.MeetingPass `json:"pass"`
}

const meetingDir = "meetings"

// Get returns the record for a machine, or nil. It removes a record whose time is over.
func (s Meetings) Get(machine string) *Meeting {
	var m *Meeting
	if !wire.IsMachineID(machine) || durable.ReadJSON(s.plane.file(meetingDir, machine), &m) != nil || m == nil {
		return nil // a new meeting replaces a damaged record
	}
	if time.Now().After(m.Until) {
		s.Drop(m)
		return nil
	}
	return m
}

// All returns all records.
func (s Meetings) All() (all []*Meeting) {
	for _, machine := range s.plane.machinesIn(meetingDir) {
		if m := s.Get(machine); m != nil {
			all = append(all, m)
		}
	}
	return all
}

// Keep writes a record. The caller holds Lock.
func (s Meetings) Keep(m *Meeting) error { return writeJSON(s.plane.file(meetingDir, m.Machine), m) }

// Drop removes a record, unless a later one has replaced it. A record that stays costs the next command a request.
func (s Meetings) Drop(m *Meeting) {
	var stored Meeting
	if durable.ReadJSON(s.plane.file(meetingDir, m.Machine), &stored) == nil && stored.Order == m.Order {
		os.Remove(s.plane.file(meetingDir, m.Machine))
	}
}

// Lock lets one command at a time ask for meetings, so that commands which start together share one.
func (s Meetings) Lock(ctx context.Context) (unlock func(), err error) {
	dir, err := s.plane.subdir(meetingDir)
	if err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	err = filelock.Wait(ctx, lock, 3*time.Minute, 20*time.Millisecond) // the holder may wait for a touch
	if errors.Is(err, filelock.ErrHeld) {
		err = errors.New("another command has been waiting for a relayed connection for three minutes")
	}
	if err != nil {
		lock.Close()
		return nil, err
	}
	return func() { lock.Close() }, nil
}

const meetingDepotFile = "meeting-depot.json"

// KeepMeetingDepot stores the built-in depot that serves meetings beside a bucket. A nil place removes it.
func (d Dirs) KeepMeetingDepot(place *depot.Location) error {
	path, err := d.stateFile(meetingDepotFile)
	if err != nil {
		return err
	}
	if place == nil {
		return durable.Remove(path)
	}
	return writeJSON(path, place)
}

// MeetingDepot returns the depot of KeepMeetingDepot, or nil.
func (d Dirs) MeetingDepot() (*depot.Location, error) {
	path, err := d.stateFile(meetingDepotFile)
	if err != nil || !Exists(path) {
		return nil, nil
	}
	var beside depot.Location
	return &beside, durable.ReadJSON(path, &beside)
}
