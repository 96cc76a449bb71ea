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
	until := b.Limits.ValidUntil
	endsSooner := limits.ValidUntil.IsZero() || until.Before(limits.ValidUntil.Time)
	if !until.IsZero() && endsSooner {
		limits.ValidUntil = until
	}

	switch {
	case !b.HasAllowlist(), a.IsViewOnly(): // every key may view
		return common, true
	case !a.HasAllowlist(), b.IsViewOnly():
		until := limits.ValidUntil
		limits = *b.Limits
		limits.ValidUntil = until
		return common, true
	}

	limits.AllowedCommands = slices.DeleteFunc(slices.Clone(limits.AllowedCommands), func(argv []string) bool {
		return !slices.ContainsFunc(b.Limits.AllowedCommands, func(other []string) bool { return slices.Equal(argv, other) })
	})
	limits.AllowedScripts = intersect(limits.AllowedScripts, b.Limits.AllowedScripts)
	limits.AllowFiles = limits.AllowFiles && b.Limits.AllowFiles
	limits.PublishableReleases = intersect(limits.PublishableReleases, b.Limits.PublishableReleases)
	limits.FetchDirs = intersect(limits.FetchDirs, b.Limits.FetchDirs)

	left = len(limits.AllowedCommands)+len(limits.AllowedScripts)+len(limits.PublishableReleases)+len(limits.FetchDirs) > 0 || limits.AllowFiles
	switch {
	case len(limits.OnMachineTags) == 0:
		limits.OnMachineTags = b.Limits.OnMachineTags
		limits.SourceSelector = b.Limits.SourceSelector
	case len(b.Limits.OnMachineTags) > 0:
		limits.OnMachineTags = intersect(limits.OnMachineTags, b.Limits.OnMachineTags)
		left = left && len(limits.OnMachineTags) > 0
	}

	return common, left
}

func intersect[T comparable](a, b []T) []T {
	return slices.DeleteFunc(slices.Clone(a), func(v T) bool { return !slices.Contains(b, v) })
}
