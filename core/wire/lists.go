package wire

import (
	"cmp"
	"slices"
	"strings"
)

// Paths for finding machines. An older plane answers them with CodeNotFound.
const (
	// PathNames and PathLabels return completions for the "prefix" query parameter (GET).
	PathNames  = "/v1/names"
	PathLabels = "/v1/labels"
	// PathResolve looks up many machine names at once (POST). It changes nothing.
	PathResolve = "/v1/resolve"
	// PathOverview summarizes the problems that need attention (GET).
	PathOverview = "/v1/overview"
)

// Schemas of the answers at these paths.
const (
	SchemaWords    = "fleet.words/v1"
	SchemaResolved = "fleet.resolved/v1"
	SchemaOverview = "fleet.overview/v1"
)

// Size limits for a single request or answer.
const (
	MaxPage    = 1000   // machines in a page, or words in Words
	MaxResolve = 10_000 // words in a ResolveRequest
)

// MachinePlace is the position of a machine in a list that is sorted by name and ID. The zero value
// comes before all machines.
type MachinePlace struct {
	Name string `json:"name"`
	ID   string `json:"id"`
}

// Compare returns a negative number if p comes before q, and 0 if they are equal.
func (p MachinePlace) Compare(q MachinePlace) int {
	return cmp.Or(strings.Compare(p.Name, q.Name), strings.Compare(p.ID, q.ID))
}

// String returns NAME/ID.
func (p MachinePlace) String() string { return p.Name + "/" + p.ID }

// ParseMachinePlace reads the result of MachinePlace.String.
func ParseMachinePlace(s string) (p MachinePlace, ok bool) {
	p.Name, p.ID, _ = strings.Cut(s, "/")
	return p, IsMachineID(p.ID) && (p.Name == "" || checkWord(p.Name) == nil)
}

// CanStartMachineID reports whether s could be the beginning of a machine ID, judging only by
// MachineIDPrefix.
func CanStartMachineID(s string) bool {
	return strings.HasPrefix(s, MachineIDPrefix) || strings.HasPrefix(MachineIDPrefix, s)
}

// Words is the sorted list of completions that PathNames and PathLabels return.
type Words struct {
	Schema string   `json:"schema"`
	More   bool     `json:"more"` // there are more matches than Words lists
	Words  []string `json:"words"`
}

// ResolveRequest is the body of POST /v1/resolve.
type ResolveRequest struct {
	Words []string `json:"words"` // IDs, names, or prefixes of names
}

// Resolved answers a ResolveRequest. It leaves out each word that does not name exactly one machine.
type Resolved struct {
	Schema string         `json:"schema"`
	Found  []ResolvedWord `json:"found"`
}

// ResolvedWord is a word and the machine that it names.
type ResolvedWord struct {
	Word    string  `json:"word"`
	Machine Machine `json:"machine"`
}

// MachineCounts holds the number of machines in each state. The states overlap.
type MachineCounts struct {
	All       int `json:"all"`
	Present   int `json:"present"`
	Absent    int `json:"absent"`
	Never     int `json:"never"`
	Silent    int `json:"silent"` // absent without having announced a stop (LifecycleUnknown)
	Stopped   int `json:"stopped"`
	Blocked   int `json:"blocked"`
	Clones    int `json:"clone_suspected"`
	Accepting int `json:"accepting"`
}

// Overview answers GET /v1/overview.
type Overview struct {
	Schema   string        `json:"schema"`
	Machines MachineCounts `json:"machines"`
	// These lists name up to OverviewNames machines in each state.
	Silent  []MachinePlace `json:"silent,omitempty"`
	Blocked []MachinePlace `json:"blocked,omitempty"`
	Clones  []MachinePlace `json:"clone_suspected,omitempty"`
	Never   []MachinePlace `json:"never,omitempty"`
	// FailedOrders counts the orders that failed in the last 24 hours and are visible to the caller, up to MaxPage.
	FailedOrders int `json:"failed_orders"`
	// Stragglers maps each kind of material to the number of machines that its rotation is waiting for.
	Stragglers  map[string]int `json:"stragglers,omitempty"`
	GateRefused *GateRefused   `json:"gate_refused,omitempty"`
	CannotWrite bool           `json:"cannot_write"` // the last write to the store failed
}

// OverviewNames is how many machines an Overview names for each state.
const OverviewNames = 3

// SimilarNames suggests up to three existing names for a mistyped word, most likely first. A suggestion
// differs in case, or by one swapped, extra, missing or wrong character. The cost depends on the word's
// length, not on how many names exist.
func SimilarNames(word string, exists func(name string) bool) (names []string) {
	const letters = "-._0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	if len(word) < 2 || CheckName(word) != nil {
		return nil
	}
	try := func(name string) {
		if len(names) < 3 && name != word && !slices.Contains(names, name) && exists(name) {
			names = append(names, name)
		}
	}
	try(strings.ToLower(word))
	try(strings.ToUpper(word))
	for i := range len(word) - 1 {
		try(word[:i] + word[i+1:i+2] + word[i:i+1] + word[i+2:])
	}
	for i := range len(word) {
		try(word[:i] + word[i+1:])
	}
	for replaced := range 2 {
		for i := range len(word) + 1 - replaced {
			for j := range len(letters) {
				try(word[:i] + letters[j:j+1] + word[i+replaced:])
			}
		}
	}
	return names
}
