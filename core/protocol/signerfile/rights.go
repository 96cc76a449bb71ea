package signerfile

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// IntersectRights returns the key of "a" with the rights that both signers have. "left" is false if they share no right.
func IntersectRights(a, b wire.Signer) (common wire.Signer, left bool) {
	common = a
	common.OrdersOnly = a.OrdersOnly || b.OrdersOnly
	if b.Limits == nil {
		return common, true
	}

	if a.Limits == nil {
		common.Limits = b.Limits
		return common, true
	}

	limits := *a.Limits
	common.Limits = &limits
	if until := b.Limits.Until; !until.IsZero() && (limits.Until.IsZero() || until.Before(limits.Until.Time)) {
		limits.Until = until
	}

	switch {
	case !b.HasAllowlist(), a.IsViewOnly(): // every key may view
		return common, true
	case !a.HasAllowlist(), b.IsViewOnly():
		until := limits.Until
		limits = *b.Limits
		limits.Until = until
		return common, true
	}

	limits.Commands = slices.DeleteFunc(slices.Clone(limits.Commands), func(argv []string) bool {
		return !slices.ContainsFunc(b.Limits.Commands, func(other []string) bool { return slices.Equal(argv, other) })
	})
	limits.Scripts = intersect(limits.Scripts, b.Limits.Scripts)
	limits.AllowFiles = limits.AllowFiles && b.Limits.AllowFiles
	limits.Releases = intersect(limits.Releases, b.Limits.Releases)
	limits.FetchDirs = intersect(limits.FetchDirs, b.Limits.FetchDirs)

	left = len(limits.Commands)+len(limits.Scripts)+len(limits.Releases)+len(limits.FetchDirs) > 0 || limits.AllowFiles
	switch {
	case len(limits.OnMachines) == 0:
		limits.OnMachines = b.Limits.OnMachines
		limits.Selector = b.Limits.Selector
	case len(b.Limits.OnMachines) > 0:
		limits.OnMachines = intersect(limits.OnMachines, b.Limits.OnMachines)
		left = left && len(limits.OnMachines) > 0
	}

	return common, left
}

func intersect[T comparable](a, b []T) []T {
	return slices.DeleteFunc(slices.Clone(a), func(v T) bool { return !slices.Contains(b, v) })
}
