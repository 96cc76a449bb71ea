package operator

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// The plane cannot read an order's command. fleet therefore keeps a local copy of each command that it
// submits, without the environment and input. The limits below apply to all orders for one plane. When a
// limit is reached, fleet removes the oldest commands.
const (
	submittedFor   = 30 * 24 * time.Hour // matches the plane's retention period for finished orders
	maxSubmitted   = 10_000
	submittedBytes = 32 << 20
	submittedDir   = "orders"
)

// orderCommand is the file MACHINE.ID, in which released programs keep the command of one order.
type orderCommand struct {
	ID   string       `json:"id"`
	Argv []wire.Exact `json:"argv"`
}

// orderCommand returns the command that a released program has kept for an order, or nil.
func (p *Plane) orderCommand(machine, id string) []wire.Exact {
	if !wire.IsMachineID(machine) || !wire.IsOrderID(id) {
		return nil
	}
	var s orderCommand
	// Check the stored ID too, because on some file systems two IDs that differ only in letter case map to the same
	// file.
	if durable.ReadJSON(p.file(submittedDir, machine+"."+id), &s) != nil || s.ID != id {
		return nil
	}
	return s.Argv
}

// SweepSubmitted deletes expired copies of order commands, and their tickets. If too many remain, it also deletes the
// oldest.
func (p *Plane) SweepSubmitted(now time.Time) error {
	return cmp.Or(p.sweep(submittedDir, now), p.sweep(ticketDir, now))
}

func (p *Plane) sweep(dir string, now time.Time) error {
	all, err := os.ReadDir(p.file(dir))
	if os.IsNotExist(err) {
		return nil
	}
	var files []fs.FileInfo
	for _, e := range all {
		if st, err := e.Info(); err == nil {
			files = append(files, st)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int {
		return cmp.Or(b.ModTime().Compare(a.ModTime()), cmp.Compare(a.Name(), b.Name()))
	})
	room := int64(submittedBytes)
	for i, st := range files {
		room -= st.Size()
		if i < maxSubmitted && room >= 0 && now.Sub(st.ModTime()) < submittedFor {
			continue
		}
		if rerr := os.Remove(p.file(dir, st.Name())); err == nil && !os.IsNotExist(rerr) {
			err = rerr
		}
	}
	return err
}

// copySubmitted copies the recorded order commands from another Plane's state, and returns the first error. It
// uses hard links, which are fast to create and preserve the modification times.
func (p *Plane) copySubmitted(from *Plane) error {
	return cmp.Or(p.linkAll(from, submittedDir), p.linkAll(from, ticketDir), p.SweepSubmitted(time.Now()))
}

func (p *Plane) linkAll(from *Plane, name string) error {
	all, err := os.ReadDir(from.file(name))
	if os.IsNotExist(err) {
		return nil
	}
	dir, derr := p.subdir(name)
	if derr != nil {
		return derr
	}
	for _, e := range all {
		if lerr := os.Link(from.file(name, e.Name()), filepath.Join(dir, e.Name())); !os.IsExist(lerr) {
			err = cmp.Or(err, lerr)
		}
	}
	return err
}

// subdir returns a private subdirectory for this plane's state, creating it if necessary.
func (p *Plane) subdir(name string) (string, error) {
	if p.noState != nil {
		return "", p.noState
	}
	return Dirs{UID: os.Getuid()}.private(p.file(name))
}

func writeJSON(path string, v any) error {
	b, err := json.Marshal(v)
	if err == nil {
		err = durable.WriteFile(path, append(b, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot write state: %w", err)
	}
	return nil
}
