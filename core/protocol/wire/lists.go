package wire

import (
	"cmp"
	"slices"
	"strings"
	"time"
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

// Schema names for the responses to completion, name resolution and overview requests.
const (
	SchemaWords    = "fleet.words/v1"
	SchemaResolved = "fleet.resolved/v1"
	SchemaOverview = "fleet.overview/v1"
)

// Size limits for a single request or answer.
const (
	MaxPageSize     = 1000   // maximum machines per page, or completions per response
	MaxResolveNames = 10_000 // maximum names per ResolveRequest
)

// MachineSortKey is the position of a machine in a list that is sorted by name and ID. The zero value
// comes before all machines.
type MachineSortKey struct {
	Name string `json:"name"` // the machine's name
	ID   string `json:"id"`   // the machine's ID
}

// Compare returns a negative number if k comes before other, and 0 if they are equal.
func (k MachineSortKey) Compare(other MachineSortKey) int {
	return cmp.Or(strings.Compare(k.Name, other.Name), strings.Compare(k.ID, other.ID))
}

// String returns NAME/ID.
func (k MachineSortKey) String() string { return k.Name + "/" + k.ID }

// ParseMachineSortKey reads the result of MachineSortKey.String.
func ParseMachineSortKey(s string) (key MachineSortKey, ok bool) {
	key.Name, key.ID, _ = strings.Cut(s, "/")
	return key, IsMachineID(key.ID) && (key.Name == "" || checkNameChars(key.Name) == nil)
}

// MayBeMachineIDPrefix reports whether s could be a partly typed machine ID. It checks only the "m_" prefix.
func MayBeMachineIDPrefix(s string) bool {
	return strings.HasPrefix(s, MachineIDPrefix) || strings.HasPrefix(MachineIDPrefix, s)
}

// Words is the sorted list of completions that PathNames and PathLabels return.
type Words struct {
	Schema string   `json:"schema"`
	More   bool     `json:"more"`  // the list of completions was truncated
	Words  []string `json:"words"` // the completions, sorted
}

// ResolveRequest is the body of POST /v1/resolve.
type ResolveRequest struct {
	Words []string `json:"words"` // IDs, names, or prefixes of names
	// IncludeSigners asks for ResolvedWord.Signers. Older planes refuse the field.
	IncludeSigners bool `json:"signers,omitempty"`
}

// Resolved is the response to a ResolveRequest. Unknown and ambiguous names are omitted.
type Resolved struct {
	Schema string         `json:"schema"`
	Found  []ResolvedWord `json:"found"` // one entry for each word that names exactly one machine
}

// ResolvedWord pairs a requested ID, name or name prefix with the matching machine.
type ResolvedWord struct {
	Word    string          `json:"word"`              // the ID, name or prefix from the request
	Signers *MachineSigners `json:"signers,omitempty"` // the machine's signers; set only if the request asks for them
	Machine Machine         `json:"machine"`
}

// MachineCounts holds the number of machines in each state. A machine can be counted under several states.
type MachineCounts struct {
	All             int `json:"all"`             // the number of machines
	Present         int `json:"present"`         // the number of machines that check in on time
	Absent          int `json:"absent"`          // the number of machines whose check-in is overdue
	NeverCheckedIn  int `json:"never"`           // the number of machines that have never checked in
	Silent          int `json:"silent"`          // absent without having announced a stop (LifecycleUnknown)
	Stopped         int `json:"stopped"`         // the number of machines whose agent announced a stop
	Blocked         int `json:"blocked"`         // the number of machines with a blocker
	SuspectedClones int `json:"clone_suspected"` // the number of suspected clones
	Accepting       int `json:"accepting"`       // the number of machines that accept work
}

// Overview answers GET /v1/overview.
type Overview struct {
	Schema   string        `json:"schema"`
	Machines MachineCounts `json:"machines"`
	// Concerns says which machines need attention, the most urgent kind first. Older planes omit it.
	Concerns []Concern `json:"concerns,omitzero"`
	// PausedBatches has up to MaxPausedBatches batches that the caller may see and that wait for silent machines.
	PausedBatches []Batch `json:"paused_batches,omitempty"`
	// Silent names up to MaxOverviewNames machines that are absent without having announced a stop.
	Silent          []MachineSortKey `json:"silent,omitempty"`
	Blocked         []MachineSortKey `json:"blocked,omitempty"`         // up to MaxOverviewNames machines with a blocker
	SuspectedClones []MachineSortKey `json:"clone_suspected,omitempty"` // up to MaxOverviewNames suspected clones
	NeverCheckedIn  []MachineSortKey `json:"never,omitempty"`           // up to MaxOverviewNames machines that have never checked in
	// FailedOrders counts the orders that OrderFilter.OnlyUnresolved selects for the caller. FailedBatches describes the latest
	// MaxOverviewNames of their batches.
	FailedOrders  int           `json:"failed_orders"`
	FailedBatches []FailedBatch `json:"failed_batches,omitempty"`
	// StuckOrderMachines is the number of machines that are present, but whose orders do not proceed: one has survivors, or
	// one has waited for OrderStuckAfter because of a blocker or of another order. Stuck names up to MaxOverviewNames of them.
	StuckOrderMachines int              `json:"stuck_orders,omitempty"`
	Stuck              []MachineSortKey `json:"stuck,omitempty"`
	// Stragglers holds, for each kind of material being rotated, how many machines the rotation is waiting for.
	// Machines listed in MaterialRotation.LeaveBehind are not counted.
	Stragglers  map[string]int `json:"stragglers,omitempty"`
	GateRefused *GateRefused   `json:"gate_refused,omitempty"` // the requests without a gate token; absent if there were none lately
	// Expiring lists the certificates of the plane and the caller's tokens that expire soon, the earliest first. Owners
	// see all tokens.
	Expiring         []Expiry `json:"expiring,omitempty"`
	CannotWriteStore bool     `json:"cannot_write"` // the last write to the store failed
	// Backup is omitted unless planed setup has made the server.
	Backup *BackupState `json:"backup,omitempty"`
	// ExpiringKeys lists the limited keys that end within JobExpiryNotice, the earliest first. Only owners and operators get it.
	ExpiringKeys []ExpiringKey `json:"expiring_keys,omitempty"`
	// LowDisk is set if the disk of the plane's store is nearly full.
	LowDisk *LowDisk `json:"low_disk,omitempty"`
	// CannotNotify means that the last run of the program of --notify has failed.
	CannotNotify bool `json:"cannot_notify,omitempty"`
	// FailingDestinations has the selectors of the destinations of planed setup --for whose last delivery failed.
	FailingDestinations []string `json:"failing_destinations,omitempty"`
	// Depot is omitted unless the plane watches a depot on its own host.
	Depot *DepotHealth `json:"depot,omitempty"`
	// GateFileReverted means that a retired token was recently written to the gate token file. The plane keeps its current token.
	GateFileReverted bool `json:"gate_reverted,omitempty"`
	// UndoneRotations lists the kinds of material whose retired value is valid again after a restore.
	UndoneRotations []string `json:"undone_rotations,omitempty"`
	// StoreRollback is set while the store is known to be an earlier state of itself.
	StoreRollback *Rollback `json:"rollback,omitempty"`
	// SessionsNeedingUser lists up to MaxMachineSessions present machines with waiting or unread sessions. They are not a fault.
	SessionsNeedingUser []MachineSessions `json:"sessions,omitempty"`
}

// ExpiringKey says when a key of a limited person ends.
type ExpiringKey struct {
	Person string `json:"person"` // the user who owns the key
	Until  Time   `json:"until"`  // when the key expires
}

// LowDisk describes a disk that is nearly full.
type LowDisk struct {
	FreeBytes     int64 `json:"free_bytes"`  // the free space in bytes
	AuditLogBytes int64 `json:"audit_bytes"` // the size of the audit log in the store
	// OnlyInodesLow means that the disk has enough free bytes, but is running out of inodes.
	OnlyInodesLow bool `json:"only_inodes,omitempty"`
}

// Concern names the machines that need attention for one reason.
type Concern struct {
	Kind          string           `json:"kind"`  // why the machines need attention
	Count         int              `json:"count"` // the number of machines
	FirstMachines []MachineSortKey `json:"first"` // the first few machines by name
}

// Values of Concern.Kind. A machine within the silence that its label allows has neither of the first two.
const (
	ConcernSilent    = "silent"             // absent, although the agent did not say that it stops
	ConcernDown      = "down"               // absent after a shutdown, a reboot or a restart of the agent
	ConcernBehind    = "credential_behind"  // absent, and a host presents its outdated credential; also the code of that blocker
	ConcernMTLS      = "mtls_unreachable"   // absent, but it renews its certificate at the main port; also the code of that blocker
	ConcernRevived   = "credential_revived" // a restore undid its rotation; also the code of that blocker
	ConcernBlocked   = "blocked"
	ConcernClone     = "clone_suspected"
	ConcernVersion   = CodeVersionFailed
	ConcernHealth    = CodeHealthFailing
	ConcernDepot     = CodeDepotBlocked
	ConcernOldAgent  = "agent_too_old" // also the code of that blocker
	ConcernClock     = CodeClockFarOff
	ConcernNameTaken = CodeNameTaken // unnamed, because another machine had the name that it suggested; also the code of that blocker
	ConcernNever     = "never"
	ConcernStuck     = "stuck" // see Overview.StuckOrderMachines
)

// MaxPausedBatches limits Overview.PausedBatches.
const MaxPausedBatches = 100

// OrderStuckAfter is how long an order must have waited on a machine that is present to count as stuck.
const OrderStuckAfter = 15 * time.Minute

// MaxOverviewNames is the maximum number of machines that an Overview lists per state.
const MaxOverviewNames = 3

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

// IsResponseCompressible reports whether the plane may compress its answer to a request. These answers can be long, and
// have no secret, which their compressed size could reveal.
func IsResponseCompressible(method, path string) bool {
	switch path {
	case PathMachines, PathNames, PathLabels, PathOverview, PathOrders, PathBatches, PathReleases, PathAudit:
		return method == "GET"
	case PathResolve, PathEvents, PathOrderSupport, PathBatchLookup:
		return method == "POST"
	}
	return false
}
