package releasestate

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// These labels say when a machine may change. The command line applies them from the team's signed labels. The plane only
// holds orders that were signed without them (see PendingOrder).
const (
	// WindowLabel has a wire.DailyWindow, for releases and reboots.
	WindowLabel = "fleet.window"
	// FreezeLabel has the names of releases with dots between them, or "all".
	FreezeLabel = "fleet.freeze"
)

// FreezeAll is the value of FreezeLabel for all releases.
const FreezeAll = "all"

// WindowFromLabels returns the window in WindowLabel. It is zero without that label.
func WindowFromLabels(labels map[string]string) (wire.DailyWindow, error) {
	value, has := labels[WindowLabel]
	if !has {
		return "", nil
	}
	window, err := wire.ParseDailyWindow(value)
	if err != nil {
		return "", fmt.Errorf("label %s: the value must be a window such as 0200-0400, sun or mon-fri.2230-0100, not %.64q", WindowLabel, value)
	}
	return window, nil
}

// WindowDiffersFromLabel reports whether the labels have WindowLabel, and an order has another window or none.
func WindowDiffersFromLabel(labels map[string]string, window wire.DailyWindow) bool {
	own, err := WindowFromLabels(labels)
	hasOtherWindow := !own.IsZero() && own != window
	return err != nil || hasOtherWindow
}

// FrozenReleases returns the names in FreezeLabel.
func FrozenReleases(labels map[string]string) []string {
	if value, has := labels[FreezeLabel]; has {
		return strings.Split(value, ".")
	}
	return nil
}

// IsFrozen reports whether FreezeLabel covers a release.
func IsFrozen(labels map[string]string, release string) bool {
	names := FrozenReleases(labels)
	return slices.Contains(names, release) || slices.Contains(names, FreezeAll)
}

// CheckLabels validates the values of FreezeLabel and WindowLabel.
func CheckLabels(labels map[string]string) error {
	for _, name := range FrozenReleases(labels) {
		if wire.CheckReleaseName(name) != nil {
			return fmt.Errorf("label %s: the value must be the name of a release, or all, not %.64q", FreezeLabel, labels[FreezeLabel])
		}
	}
	_, err := WindowFromLabels(labels)
	return err
}

// FrozenAtPrefix and the name of a release form the key of a label. It has the version for a frozen machine that has none yet.
const FrozenAtPrefix = "fleet.frozen."

// VersionLabelValue returns the value that stands for a version in such a label.
func VersionLabelValue(version string) string {
	const longest = 63
	if strings.Count(version, ".") >= 3 { // the plane refuses a label that looks like an IP address
		version = strings.ReplaceAll(version, ".", "_")
	}
	return strings.ReplaceAll(version[:min(len(version), longest)], "+", "_")
}

// InheritFrozenVersions changes the labels that a replacement inherits, so that it gets the versions at which the old
// machine is frozen.
func InheritFrozenVersions(labels map[string]string, old []wire.MachineRelease) {
	for _, has := range old {
		if has.Check() == nil {
			labels[FrozenAtPrefix+has.Name] = VersionLabelValue(has.Version)
		}
	}
	maps.DeleteFunc(labels, func(key, _ string) bool {
		release, found := strings.CutPrefix(key, FrozenAtPrefix)
		return found && !IsFrozen(labels, release)
	})
}
