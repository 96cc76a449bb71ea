package signerfile

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// Common returns the key of "a" with the rights that both signers have. "left" is false if they share no right.
func Common(a, b wire.Signer) (common wire.Signer, left bool) {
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
	case !b.Confined(), a.ViewsOnly(): // every key may view
		return common, true
	case !a.Confined(), b.ViewsOnly():
		until := limits.Until
		limits = *b.Limits
		limits.Until = until
		return common, true
	}

	limits.Commands = slices.DeleteFunc(slices.Clone(limits.Commands), func(argv []string) bool {
		return !slices.ContainsFunc(b.Limits.Commands, func(other []string) bool { return slices.Equal(argv, other) })
	})
	limits.Scripts = inBoth(limits.Scripts, b.Limits.Scripts)
	limits.Files = limits.Files && b.Limits.Files
	limits.Releases = inBoth(limits.Releases, b.Limits.Releases)
	limits.Fetch = inBoth(limits.Fetch, b.Limits.Fetch)

	left = len(limits.Commands)+len(limits.Scripts)+len(limits.Releases)+len(limits.Fetch) > 0 || limits.Files
	switch {
	case len(limits.On) == 0:
		limits.On = b.Limits.On
		limits.Selector = b.Limits.Selector
	case len(b.Limits.On) > 0:
		limits.On = inBoth(limits.On, b.Limits.On)
		left = left && len(limits.On) > 0
	}

	return common, left
}

func inBoth[T comparable](a, b []T) []T {
	return slices.DeleteFunc(slices.Clone(a), func(v T) bool { return !slices.Contains(b, v) })
}
