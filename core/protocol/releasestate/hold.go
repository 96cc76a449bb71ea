package releasestate

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// PendingOrder is a release order that its machine has not claimed yet.
type PendingOrder struct {
	Version      wire.ReleaseMark
	SigningBasis *wire.OrderBasis // nil if the submitter sent none
	Window       wire.DailyWindow
	IsReapply    bool // the machine already has this version
	// MatchedSelector is the label selector that matched the machine when the order was submitted. It can be empty.
	MatchedSelector string
}

// ConflictsWithMachine reports whether a machine's current name and labels contradict the facts that the order was signed for.
// The plane then holds the order. An order without a basis and a removal never conflict.
func (p PendingOrder) ConflictsWithMachine(name string, labels map[string]string) bool {
	switch {
	case p.SigningBasis == nil, p.Version.IsRemoval():
		return false
	case p.mismatchesEachEntry(name, labels):
		return true
	case p.IsReapply:
		return false
	case !matchesSelector(p.MatchedSelector, labels):
		return true
	case p.SigningBasis.IsFirstSetUp:
		return false
	}

	return p.violatesFreeze(labels) || p.ignoresNewWindowLabel(labels)
}

func (p PendingOrder) mismatchesEachEntry(name string, labels map[string]string) bool {
	key, value, isLabel := strings.Cut(p.SigningBasis.EachEntryName, "=")
	if isLabel {
		own, has := labels[key]
		return !has || own != value
	}
	return p.SigningBasis.EachEntryName != "" && p.SigningBasis.EachEntryName != name
}

func (p PendingOrder) violatesFreeze(labels map[string]string) bool {
	isInherited := labels[FrozenAtPrefix+p.Version.Name] == VersionLabelValue(p.Version.Version)
	return IsFrozen(labels, p.Version.Name) && !p.SigningBasis.IsHotfix && !isInherited
}

func (p PendingOrder) ignoresNewWindowLabel(labels map[string]string) bool {
	return labels[WindowLabel] != p.SigningBasis.WindowLabelValue && WindowDiffersFromLabel(labels, p.Window)
}

// PickOrderSelector returns PendingOrder.MatchedSelector: the first of a version's selectors that the labels match. If the
// version selects only by label and none matches, the labels changed after signing, and the result holds the order. That
// does not apply to an urgent order, which can be for a machine outside the selection.
func PickOrderSelector(scopes []wire.ReleaseScope, labels map[string]string, isUrgent bool) string {
	needsLabels := len(scopes) > 0 && !isUrgent
	for _, scope := range scopes {
		if scope.LabelSelector == "" {
			needsLabels = false
		} else if matchesSelector(scope.LabelSelector, labels) {
			return scope.LabelSelector
		}
	}

	if needsLabels {
		return scopes[0].LabelSelector
	}

	return ""
}

func matchesSelector(selector string, labels map[string]string) bool {
	parsed, err := wire.ParseLabelSelector(selector)
	return err == nil && parsed.Match(labels)
}

// IsHeldAsOutdated reports whether the plane holds an order because of PendingOrder.ConflictsWithMachine.
func IsHeldAsOutdated(o wire.OrderRecord) bool {
	return o.State == wire.OrderWaiting && slices.Contains(o.WaitsFor, wire.OrderOutdated)
}

// VersionHealth is the evidence about one version's health check.
type VersionHealth struct {
	AnyPassing bool // a machine in service has the version, and its check is not failing
	AnyFailing bool // a machine in service has the version, and its check is failing
	// AbandonedWhileFailing means that a machine gave up the version while its check was failing, and none has passed since.
	AbandonedWhileFailing bool
}

// BlocksRollout reports whether the version must not spread. Fixing or rolling back the failing machines does not end the hold.
func (h VersionHealth) BlocksRollout() bool {
	return !h.AnyPassing && (h.AnyFailing || h.AbandonedWhileFailing)
}
