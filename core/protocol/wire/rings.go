package wire

import (
	"slices"
	"strconv"
	"strings"
)

// ReinstallEnvVar is set in an order that installs a version once more on a machine that has it.
const ReinstallEnvVar = "FLEET_AGAIN"

// OrderEntryOlder is the code with which a machine refuses an entry of --each with a lower number than it has.
const OrderEntryOlder = "entry_older"

// Exit codes that say nothing about the work of an order. A machine signs the exit code, and not the order's code.
const (
	// ExitPlaneUnreached ends the order of a release whose machine has not reached the plane after the change. It is
	// EX_UNAVAILABLE of sysexits.h.
	ExitPlaneUnreached = 69
	// ExitNotRun ends an order whose command has not run, for example because its files have not arrived. env(1) has it
	// for its own failures too.
	ExitNotRun = 125
)

// WithEntryNumber returns the entry with a number, which orders the entries of one machine and release. The number is a part of
// Digest, so that older agents accept the order.
func (f PerMachineFile) WithEntryNumber(number int64) *PerMachineFile {
	f.Digest = strconv.FormatInt(number, 10) + "." + f.Digest
	return &f
}

// EntryNumber returns the value of WithEntryNumber, or 0. f may be nil.
func (f *PerMachineFile) EntryNumber() int64 {
	if f == nil {
		return 0
	}
	text, _, found := strings.Cut(f.Digest, ".")
	number, err := strconv.ParseInt(text, 10, 64)
	if !found || err != nil {
		return 0
	}
	return max(number, 0)
}

// ReleaseRing describes a batch of a release whose versions can be for different machines.
type ReleaseRing struct {
	// Scopes has the version's selection. A machine belongs if it matches any of them.
	Scopes []ReleaseScope `json:"scopes"`
	// OthersKeepEarlier means that other machines stay at earlier versions.
	OthersKeepEarlier bool `json:"keeps_earlier,omitempty"`
	// PromotionNumber is the number of the promotion that has added Scopes to the version, or 0.
	PromotionNumber int64 `json:"promotion,omitempty"`
	// RepeatsVersion means that the machines have this number already, so that the batch says nothing about the release.
	RepeatsVersion bool `json:"repeats,omitempty"`
}

// ReleaseScope selects the machines that match all its fields. Names and Except have names, IDs and patterns.
type ReleaseScope struct {
	LabelSelector string   `json:"selector,omitempty"` // the label selector, as for -l
	Names         []string `json:"names,omitempty"`    // the names, IDs and patterns of the selected machines
	Except        []string `json:"except,omitempty"`   // the names, IDs and patterns of the excluded machines
}

// maxScopes limits ReleaseRing.Scopes.
const maxScopes = 256

// withinLimits reports whether r is nil or within the limits of a BatchAbout.
func (r *ReleaseRing) withinLimits(tooLong func(name string) bool) bool {
	if r == nil {
		return true
	}
	var names []string
	for _, scope := range r.Scopes {
		if len(scope.LabelSelector) > maxSelector {
			return false
		}
		names = append(append(names, scope.Names...), scope.Except...)
	}
	return len(r.Scopes) <= maxScopes && len(names) <= MaxAboutNames && !slices.ContainsFunc(names, tooLong)
}

// RepeatsVersion returns ReleaseRing.RepeatsVersion.
func (a *BatchAbout) RepeatsVersion() bool { return a.Ring != nil && a.Ring.RepeatsVersion }

// PromotionNumber returns ReleaseRing.PromotionNumber.
func (a *BatchAbout) PromotionNumber() int64 {
	if a.Ring == nil {
		return 0
	}
	return a.Ring.PromotionNumber
}

// Scopes returns the selection of a release's batch.
func (a *BatchAbout) Scopes() []ReleaseScope {
	if a.Ring != nil {
		return a.Ring.Scopes
	}
	return []ReleaseScope{{LabelSelector: a.LabelSelector, Names: a.MachineNames}}
}

// SameScopes reports whether two batches of a release have the same selection.
func (a *BatchAbout) SameScopes(other *BatchAbout) bool {
	return slices.EqualFunc(a.Scopes(), other.Scopes(), func(x, y ReleaseScope) bool {
		return x.LabelSelector == y.LabelSelector && slices.Equal(x.Names, y.Names) && slices.Equal(x.Except, y.Except)
	})
}
