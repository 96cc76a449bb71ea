package teamdir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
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

	// Chain is nil for a team without a chain. With it, Additions, Latest and LinkSigners are empty.
	Chain *AcceptedChain `json:"chain,omitempty"`
}

// Unconfirmed returns the state of a computer that knows only a pin, or the fingerprint of an administrator.
func Unconfirmed(admin string) *Accepted { return &Accepted{View: View{Anchor: admin}} }

// maxProblems is how many refused files a view names.
const maxProblems = 100

// reader is one pass over a directory.
type reader struct {
	dir      string
	previous *Accepted
	next     *Accepted
	skips    func(acceptedChange) bool // the changes to treat as absent; can be nil
}

// Read returns what a computer accepts of the directory, after it has accepted "previous". It does not change
// "previous". A file that it refuses is not an error, but one of View.Problems.
func Read(dir string, previous *Accepted) (*Accepted, error) { return readWithout(dir, previous, nil) }

func readWithout(dir string, previous *Accepted, skips func(acceptedChange) bool) (*Accepted, error) {
	was := previous.View
	view := View{Dir: dir, Stamp: Stamp(dir), Anchor: was.Anchor, List: was.List, ListDigest: was.ListDigest, ListSigner: was.ListSigner}
	next := &Accepted{View: view, Machines: map[string]Signed[Machine]{}, Latest: map[string]Header{},
		Lost: map[string]bool{}, LinkSigners: map[string]string{}}
	r := &reader{dir: dir, previous: previous, next: next, skips: skips}
	lists := r.readChainLists(&was)
	var err error
	if start := r.chainStart(lists.files); start != nil {
		err = r.readChain(start, lists)
	} else {
		err = r.readUnchained(len(lists.files) > 0)
	}
	if err != nil {
		return nil, err
	}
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

func checkSettings(s *Settings) error {
	if url, err := wire.PlaneURL(s.Plane); err != nil || url != s.Plane {
		return fmt.Errorf("%q is not a valid plane URL", s.Plane)
	}
	return checkDepot(s.Depot)
}

func checkDepot(d *Depot) error {
	if d == nil {
		return nil
	}
	_, err := depot.ParseURL(d.URL)
	return err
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

// Origin is what a directory says about itself. Nothing confirms it yet.
type Origin struct {
	Team        string          // the team's ID
	Admin       string          // the name of the administrator who has signed the list
	Fingerprint string          // of that administrator's key
	Pin         teamlist.Digest // of the list; empty for a team without a chain, whose first list counts
}

// ErrNoTeam means that a directory has no list of members.
var ErrNoTeam = errors.New("it is not a team directory")

// ErrNotConfirmed means that the pin or the fingerprint that a person named confirms none of the lists.
var ErrNotConfirmed = errors.New("it does not match any member list")

// Identify returns what a directory says about itself. If it has several teams, a pin or a fingerprint selects one.
func Identify(dir, pin string) (Origin, error) {
	first, err := readList(dir, nil)
	if err == nil && !teamlist.Digest(pin).Valid() {
		return Origin{Team: first.Team, Admin: adminWith(&first.List, first.signer), Fingerprint: first.signer}, nil
	}
	switch origin, found := identifyChain(dir, pin); {
	case found:
		return origin, nil
	case err == nil:
		return Origin{Team: first.Team}, nil
	case errors.Is(err, fs.ErrNotExist):
		return Origin{}, ErrNoTeam
	}
	return Origin{}, fmt.Errorf("%s: %w", listFile(1), err)
}
