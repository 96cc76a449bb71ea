package teamdir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// Accepted is the verified content of a team's directory, as one workstation has accepted it. The workstation stores
// it, and passes it to the next Read.
type Accepted struct {
	View      View                       `json:"view"`
	Settings  *Signed[Settings]          `json:"settings,omitempty"`
	Machines  map[string]Signed[Machine] `json:"machines"` // by ID, with the deleted ones
	Additions []Signed[Addition]         `json:"additions,omitempty"`
	// Latest holds the newest header seen in each file, by file name, so that a rollback can be detected. A header is
	// kept even after its signer leaves the team.
	Latest map[string]Header `json:"latest"`
	// Lost names the accepted files that are now missing or damaged in the directory.
	Lost map[string]bool `json:"lost,omitempty"`
	// LinkSigners holds, by machine ID, the key that first signed the machine's current link and pins. This can differ
	// from the entry's signer: a member who renames the machine re-signs the whole entry, but did not choose its link.
	LinkSigners map[string]string `json:"link_signers,omitempty"`

	// Chain is set if the team's member lists form a chain (see Mode). Additions, Latest and LinkSigners are then
	// unused.
	Chain *AcceptedChain `json:"chain,omitempty"`
}

// InitialState returns the initial state of a workstation that has accepted nothing yet. "admin" is what it trusts: a
// member list's pin, or an administrator's fingerprint.
func InitialState(admin string) *Accepted { return &Accepted{View: View{Anchor: admin}} }

// maxProblems limits the length of View.Problems.
const maxProblems = 100

// dirReader is one pass over a directory.
type dirReader struct {
	dir        string
	previous   *Accepted
	next       *Accepted
	shouldSkip func(acceptedChange) bool // the changes to treat as absent; can be nil
}

// Read verifies a team's directory against the previously accepted state, and returns the new state. It does not modify
// "previous". An invalid file does not cause an error: Read skips it and lists it in View.Problems.
func Read(dir string, previous *Accepted) (*Accepted, error) { return readWithout(dir, previous, nil) }

func readWithout(dir string, previous *Accepted, skips func(acceptedChange) bool) (*Accepted, error) {
	was := previous.View
	view := View{Dir: dir, Stamp: DirStamp(dir), Anchor: was.Anchor, List: was.List, ListDigest: was.ListDigest, ListSigner: was.ListSigner}
	next := &Accepted{View: view, Machines: map[string]Signed[Machine]{}, Latest: map[string]Header{},
		Lost: map[string]bool{}, LinkSigners: map[string]string{}}
	r := &dirReader{dir: dir, previous: previous, next: next, shouldSkip: skips}
	lists := r.readChainLists(&was)

	var err error
	if start := r.trustedStartList(lists.files); start != nil {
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

// The problems that have a hint. ProblemHint finds them by their text, because older versions of fleet reject unknown
// fields in the stored View.
const (
	forkProblem   = "the member list has forked"
	lapsedProblem = "its signer has left the team, but this workstation keeps a removal that it contains"
)

// ProblemHint says what to do about an element of View.Problems. It returns "" if there is no specific advice.
func ProblemHint(problem string) string {
	switch {
	case strings.Contains(problem, lapsedProblem):
		return "to sign the removal for the team, run: fleet team save"
	case problem == ListsDir+": "+forkProblem:
		return "to resolve the fork, see: fleet team status"
	}
	return ""
}

func (r *dirReader) reportProblem(name string, why error) {
	v := &r.next.View
	if len(v.Problems) < maxProblems {
		v.Problems = append(v.Problems, printable.Line(fmt.Sprintf("%s: %s", name, why)))
	}
}

// maySign reports whether a key may sign changes, that is, whether it is a full key of a current member (invariant 2).
func (r *dirReader) maySign(fingerprint string) bool {
	_, key := r.next.View.KeyHolder(fingerprint)
	return key != nil && !key.Limited
}

func checkSettings(s *Settings) error {
	if url, err := wire.NormalizePlaneURL(s.Plane); err != nil || url != s.Plane {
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

// LiveMachines returns the machines that are not deleted, sorted by ID.
func (a *Accepted) LiveMachines() []Machine {
	return slices.DeleteFunc(a.AllMachines(), func(m Machine) bool { return m.Deleted })
}

// AllMachines returns the machines, sorted by ID.
func (a *Accepted) AllMachines() []Machine {
	var all []Machine
	for _, id := range slices.Sorted(maps.Keys(a.Machines)) {
		all = append(all, a.Machines[id].Value)
	}
	return all
}

// ClaimedTeam says which team a directory claims to belong to. It is unverified.
type ClaimedTeam struct {
	Team        string          // the team's ID
	Admin       string          // the name of the administrator who has signed the list
	Fingerprint string          // of that administrator's key
	Pin         teamlist.Digest // the member list's digest; empty for a team without a chain
}

// ErrNoTeam means that a directory has no list of members.
var ErrNoTeam = errors.New("it is not a team directory")

// ErrNotConfirmed means that no member list in the directory matches the pin or fingerprint that the user gave.
var ErrNotConfirmed = errors.New("it does not match any member list")

// Identify reports which team a directory claims to belong to, without trusting it. If the directory contains several
// teams, "pin" (a pin or a fingerprint) selects one.
func Identify(dir, pin string) (ClaimedTeam, error) {
	first, err := readList(dir, nil)
	if err == nil && !teamlist.Digest(pin).Valid() {
		return ClaimedTeam{Team: first.Team, Admin: adminNameOf(&first.List, first.signer), Fingerprint: first.signer}, nil
	}

	switch origin, found := identifyChain(dir, pin); {
	case found:
		return origin, nil
	case err == nil:
		return ClaimedTeam{Team: first.Team}, nil
	case errors.Is(err, fs.ErrNotExist):
		return ClaimedTeam{}, ErrNoTeam
	}

	return ClaimedTeam{}, fmt.Errorf("%s: %w", listFile(1), err)
}
