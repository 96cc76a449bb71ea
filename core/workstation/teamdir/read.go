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

// AcceptedState is the verified content of a team's directory, as one workstation has accepted it. The workstation stores
// it, and passes it to the next ReadAndVerify.
type AcceptedState struct {
	View         View                       `json:"view"`
	Settings     *Signed[Settings]          `json:"settings,omitempty"`
	Machines     map[string]Signed[Machine] `json:"machines"` // by ID, with the deleted ones
	KeyAdditions []Signed[KeyAddition]      `json:"additions,omitempty"`
	// LatestHeaderByFile holds the newest header seen in each file, by file name, so that a rollback can be detected. A header is
	// kept even after its signer leaves the team.
	LatestHeaderByFile map[string]Header `json:"latest"`
	// LostFiles names the accepted files that are now missing or damaged in the directory.
	LostFiles map[string]bool `json:"lost,omitempty"`
	// LinkSignersByMachine holds, by machine ID, the key that first signed the machine's current link and pins. This can differ
	// from the entry's signer: a member who renames the machine re-signs the whole entry, but did not choose its link.
	LinkSignersByMachine map[string]string `json:"link_signers,omitempty"`

	// Chain is set if the team's member lists form a chain (see Mode). Additions, LatestHeaderByFile and
	// LinkSignersByMachine are then unused.
	Chain *AcceptedChain `json:"chain,omitempty"`
}

// InitialAcceptedState returns the initial state of a workstation that has accepted nothing yet. "admin" is what it trusts: a
// member list's pin, or an administrator's fingerprint.
func InitialAcceptedState(admin string) *AcceptedState {
	return &AcceptedState{View: View{TrustAnchor: admin}}
}

// maxProblems limits the length of View.Problems.
const maxProblems = 100

// dirReader is one pass over a directory.
type dirReader struct {
	dir              string
	previousState    *AcceptedState
	nextState        *AcceptedState
	shouldSkipChange func(acceptedChange) bool // the changes to treat as absent; can be nil
}

// ReadAndVerify verifies a team's directory against the previously accepted state, and returns the new state. It does not modify
// "previous". An invalid file does not cause an error: ReadAndVerify skips it and lists it in View.Problems.
func ReadAndVerify(dir string, previous *AcceptedState) (*AcceptedState, error) {
	return readSkippingChanges(dir, previous, nil)
}

func readSkippingChanges(dir string, previous *AcceptedState, skips func(acceptedChange) bool) (*AcceptedState, error) {
	was := previous.View
	view := View{Dir: dir, DirStamp: DirStamp(dir), TrustAnchor: was.TrustAnchor, MemberList: was.MemberList,
		ListDigest: was.ListDigest, ListSigner: was.ListSigner}
	next := &AcceptedState{View: view, Machines: map[string]Signed[Machine]{}, LatestHeaderByFile: map[string]Header{},
		LostFiles: map[string]bool{}, LinkSignersByMachine: map[string]string{}}
	r := &dirReader{dir: dir, previousState: previous, nextState: next, shouldSkipChange: skips}
	lists := r.readChainLists(&was)

	var err error
	if start := r.trustedStartList(lists.files); start != nil {
		err = r.verifyChainAndReadState(start, lists)
	} else {
		err = r.readUnchained(len(lists.files) > 0)
	}
	if err != nil {
		return nil, err
	}

	machines, err := json.Marshal(r.nextState.Machines)
	r.nextState.View.MachinesRevision = sha256Hex(machines)
	return r.nextState, err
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

func (r *dirReader) recordProblem(name string, why error) {
	v := &r.nextState.View
	if len(v.Problems) < maxProblems {
		v.Problems = append(v.Problems, printable.Line(fmt.Sprintf("%s: %s", name, why)))
	}
}

// isCurrentFullKey reports whether a key may sign changes, that is, whether it is a full key of a current member (invariant 2).
func (r *dirReader) isCurrentFullKey(fingerprint string) bool {
	_, key := r.nextState.View.KeyHolder(fingerprint)
	return key != nil && !key.Limited
}

func checkSettings(s *Settings) error {
	if url, err := wire.NormalizePlaneURL(s.PlaneURL); err != nil || url != s.PlaneURL {
		return fmt.Errorf("%q is not a valid plane URL", s.PlaneURL)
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
	for _, pin := range m.HostKeyPins {
		if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(pin.Key)); err != nil && pin.Key != "" {
			return fmt.Errorf("the pin of %q is not a public key", pin.Host)
		}
	}
	return m.Check()
}

// LiveMachines returns the machines that are not deleted, sorted by ID.
func (a *AcceptedState) LiveMachines() []Machine {
	return slices.DeleteFunc(a.AllMachines(), func(m Machine) bool { return m.Deleted })
}

// AllMachines returns the machines, sorted by ID.
func (a *AcceptedState) AllMachines() []Machine {
	var all []Machine
	for _, id := range slices.Sorted(maps.Keys(a.Machines)) {
		all = append(all, a.Machines[id].Value)
	}
	return all
}

// ClaimedTeam says which team a directory claims to belong to. It is unverified.
type ClaimedTeam struct {
	TeamID           string          // the team's ID
	SigningAdminName string          // the name of the administrator who has signed the list
	AdminFingerprint string          // of that administrator's key
	ListPin          teamlist.Digest // the member list's digest; empty for a team without a chain
}

// ErrNoTeam means that a directory has no list of members.
var ErrNoTeam = errors.New("it is not a team directory")

// ErrNotConfirmed means that no member list in the directory matches the pin or fingerprint that the user gave.
var ErrNotConfirmed = errors.New("it does not match any member list")

// Identify reports which team a directory claims to belong to, without trusting it. If the directory contains several
// teams, "pin" (a pin or a fingerprint) selects one.
func Identify(dir, pin string) (ClaimedTeam, error) {
	first, err := readNextUnchainedList(dir, nil)
	if err == nil && !teamlist.Digest(pin).Valid() {
		return ClaimedTeam{TeamID: first.TeamID, SigningAdminName: adminNameOf(&first.List, first.signer), AdminFingerprint: first.signer}, nil
	}

	switch origin, found := identifyChainedTeam(dir, pin); {
	case found:
		return origin, nil
	case err == nil:
		return ClaimedTeam{TeamID: first.TeamID}, nil
	case errors.Is(err, fs.ErrNotExist):
		return ClaimedTeam{}, ErrNoTeam
	}

	return ClaimedTeam{}, fmt.Errorf("%s: %w", unchainedListPath(1), err)
}
