package teamdir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"slices"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// Accepted is everything that a computer has accepted of a directory.
type Accepted struct {
	View      View                       `json:"view"`
	Settings  *Signed[Settings]          `json:"settings,omitempty"`
	Machines  map[string]Signed[Machine] `json:"machines"` // by ID, with the deleted ones
	Additions []Signed[Addition]         `json:"additions,omitempty"`
	// Latest has the header of the latest entry in each file, also if its signer has left.
	Latest map[string]Header `json:"latest"`
	// Lost has the files whose accepted entry the directory does not have.
	Lost map[string]bool `json:"lost,omitempty"`
	// LinkSigners has, by ID, the key that first signed a machine's present link and pins. Somebody who only renames a
	// machine signs them too, but has not chosen them.
	LinkSigners map[string]string `json:"link_signers,omitempty"`
}

// Unconfirmed returns the state of a computer that knows only the fingerprint of an administrator.
func Unconfirmed(admin string) *Accepted { return &Accepted{View: View{Anchor: admin}} }

// maxProblems is how many refused files a view names.
const maxProblems = 100

// reader is one pass over a directory.
type reader struct {
	dir      string
	previous *Accepted
	next     *Accepted
}

// Read returns what a computer accepts of the directory, after it has accepted "previous". It does not change
// "previous". A file that it refuses is not an error, but one of View.Problems.
func Read(dir string, previous *Accepted) (*Accepted, error) {
	was := previous.View
	view := View{Dir: dir, Stamp: Stamp(dir), Anchor: was.Anchor, List: was.List, ListDigest: was.ListDigest, ListSigner: was.ListSigner}
	next := &Accepted{View: view, Machines: map[string]Signed[Machine]{}, Latest: map[string]Header{},
		Lost: map[string]bool{}, LinkSigners: map[string]string{}}
	maps.Copy(next.Latest, previous.Latest)
	r := &reader{dir: dir, previous: previous, next: next}
	if err := r.followLists(); err != nil {
		return nil, err
	}
	r.readPeople()
	r.readSettings()
	r.readMachines()
	machines, err := json.Marshal(r.next.Machines)
	r.next.View.Revision = digestOf(machines)
	return r.next, err
}

func (r *reader) refuse(name string, why error) {
	v := &r.next.View
	if len(v.Problems) < maxProblems {
		v.Problems = append(v.Problems, printable.Line(fmt.Sprintf("%s: %s", name, why)))
	}
}

// counts reports whether a key may sign entries (invariant 2).
func (r *reader) counts(fingerprint string) bool {
	_, key := r.next.View.Holder(fingerprint)
	return key != nil && !key.Limited
}

// entryRule describes the entries of one kind.
type entryRule[T document] struct {
	kind   string
	header func(*T) Header
	check  func(*T) error
}

// readEntry returns the entry in a file, or else the one that was accepted before (invariant 3), or nil.
func readEntry[T document](r *reader, name string, kept *Signed[T], rule entryRule[T]) *Signed[T] {
	if kept != nil && !r.counts(kept.Signer) {
		kept = nil
	}
	b, err := readBlock(r.dir, name)
	if err == nil && kept != nil && kept.Digest == b.digest() {
		return kept
	}
	if errors.Is(err, fs.ErrNotExist) {
		r.next.Lost[name] = kept != nil
		return kept
	}
	var found Signed[T]
	if err == nil {
		found, err = open[T](b, r.counts)
	}
	header := rule.header(&found.Value)
	if err == nil {
		err = cmp.Or(checkHeader(header, rule.kind, r.next.View.List.Team), rule.check(&found.Value))
	}
	switch {
	case err != nil:
	case header.List > r.next.View.List.Number:
		r.refuse(name, fmt.Errorf("it was signed under list %d, which is missing", header.List))
		return kept // the file is newer than the kept entry
	case header.Before(r.next.Latest[name]):
		err = errors.New("it is older than the entry that this computer has accepted")
	default:
		r.next.Latest[name] = header
		return &found
	}
	r.refuse(name, err)
	r.next.Lost[name] = kept != nil
	return kept
}

func (r *reader) readSettings() {
	rule := entryRule[Settings]{KindSettings, func(s *Settings) Header { return s.Header }, checkSettings}
	r.next.Settings = readEntry(r, SettingsFile, r.previous.Settings, rule)
	if r.next.Settings != nil {
		r.next.View.Settings = &r.next.Settings.Value
	}
}

func checkSettings(s *Settings) error {
	if url, err := wire.PlaneURL(s.Plane); err != nil || url != s.Plane {
		return fmt.Errorf("%q is not the URL of a plane", s.Plane)
	}
	if s.Depot == nil {
		return nil
	}
	_, err := depot.ParseURL(s.Depot.URL)
	return err
}

func machineFile(id string) string { return filepath.Join(MachinesDir, id) }

func (r *reader) readMachines() {
	ids, err := names(r.dir, MachinesDir)
	if err != nil {
		r.refuse(MachinesDir, err)
	}
	ids = slices.AppendSeq(ids, maps.Keys(r.previous.Machines))
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		var kept *Signed[Machine]
		if m, known := r.previous.Machines[id]; known {
			kept = &m
		}
		rule := entryRule[Machine]{
			kind:   KindMachine,
			header: func(m *Machine) Header { return m.Header },
			check:  func(m *Machine) error { return checkMachine(m, id) },
		}
		if m := readEntry(r, machineFile(id), kept, rule); m != nil {
			r.next.Machines[id] = *m
			r.next.LinkSigners[id] = m.Signer
			if was := r.previous.Machines[id].Value; reflect.DeepEqual(was.Link, m.Value.Link) && slices.Equal(was.Pins, m.Value.Pins) {
				r.next.LinkSigners[id] = cmp.Or(r.previous.LinkSigners[id], m.Signer)
			}
		}
	}
}

func checkMachine(m *Machine, id string) error {
	if m.ID != id {
		return fmt.Errorf("it is the entry of %q", m.ID)
	}
	for _, pin := range m.Pins {
		if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(pin.Key)); err != nil && pin.Key != "" {
			return fmt.Errorf("the pin of %q is not a public key", pin.Host)
		}
	}
	return m.Check()
}

// Live returns the machines that are not deleted, sorted by ID.
func (a *Accepted) Live() []Machine {
	return slices.DeleteFunc(a.All(), func(m Machine) bool { return m.Deleted })
}

// All returns the machines, sorted by ID.
func (a *Accepted) All() []Machine {
	var all []Machine
	for _, id := range slices.Sorted(maps.Keys(a.Machines)) {
		all = append(all, a.Machines[id].Value)
	}
	return all
}
