package releasestate

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// PendingOrder is a release order that its machine has not claimed yet.
type PendingOrder struct {
	Version   wire.ReleaseMark
	Basis     *wire.OrderBasis // nil if the submitter sent none
	Window    wire.DailyWindow
	IsReapply bool // the machine already has this version
	// Selector is the label selector that matched the machine when the order was submitted. It can be empty.
	Selector string
}

// ConflictsWith reports whether a machine's current name and labels contradict the facts that the order was signed for.
// The plane then holds the order. An order without a basis and a removal never conflict.
func (p PendingOrder) ConflictsWith(name string, labels map[string]string) bool {
	switch {
	case p.Basis == nil, p.Version.IsRemoval():
		return false
	case p.hasForeignEntry(name, labels):
		return true
	case p.IsReapply:
		return false
	case !matchesSelector(p.Selector, labels):
		return true
	case p.Basis.SetUp:
		return false
	}

	return p.violatesFreeze(labels) || p.missesWindow(labels)
}

func (p PendingOrder) hasForeignEntry(name string, labels map[string]string) bool {
	key, value, isLabel := strings.Cut(p.Basis.EntryName, "=")
	if isLabel {
		own, has := labels[key]
		return !has || own != value
	}
	return p.Basis.EntryName != "" && p.Basis.EntryName != name
}

func (p PendingOrder) violatesFreeze(labels map[string]string) bool {
	isInherited := labels[FrozenAtPrefix+p.Version.Name] == VersionLabel(p.Version.Version)
	return Freezes(labels, p.Version.Name) && !p.Basis.Hotfix && !isInherited
}

func (p PendingOrder) missesWindow(labels map[string]string) bool {
	return labels[WindowLabel] != p.Basis.WindowLabel && OverridesWindow(labels, p.Window)
}

// SelectorFor returns PendingOrder.Selector: the first of a version's selectors that the labels match. If the version selects only
// by label and none matches, the labels changed after signing, and the result holds the order. That does not apply to an
// urgent order, which can be for a machine outside the selection.
func SelectorFor(scopes []wire.ReleaseScope, labels map[string]string, isUrgent bool) string {
	needsLabels := len(scopes) > 0 && !isUrgent
	for _, scope := range scopes {
		if scope.Selector == "" {
			needsLabels = false
		} else if matchesSelector(scope.Selector, labels) {
			return scope.Selector
		}
	}

	if needsLabels {
		return scopes[0].Selector
	}

	return ""
}

func matchesSelector(selector string, labels map[string]string) bool {
	parsed, err := wire.ParseLabelSelector(selector)
	return err == nil && parsed.Match(labels)
}

// IsHeldAsOutdated reports whether the plane holds an order because of PendingOrder.ConflictsWith.
func IsHeldAsOutdated(o wire.OrderRecord) bool {
	return o.State == wire.OrderWaiting && slices.Contains(o.WaitsFor, wire.OrderOutdated)
}

// Health is the evidence about one version's health check.
type Health struct {
	AnyPassing bool // a machine in service has the version, and its check is not failing
	AnyFailing bool // a machine in service has the version, and its check is failing
	// AbandonedFailing means that a machine gave up the version while its check was failing, and none has passed since.
	AbandonedFailing bool
}

// BlocksRollout reports whether the version must not spread. Fixing or rolling back the failing machines does not end the hold.
func (h Health) BlocksRollout() bool { return !h.AnyPassing && (h.AnyFailing || h.AbandonedFailing) }
