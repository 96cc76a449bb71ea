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
	case !b.Confined():
		return common, true
	case !a.Confined():
		limits.Commands = b.Limits.Commands
		limits.Scripts = b.Limits.Scripts
		limits.Files = b.Limits.Files
		limits.Releases = b.Limits.Releases
		return common, true
	}
	limits.Commands = slices.DeleteFunc(slices.Clone(limits.Commands), func(argv []string) bool {
		return !slices.ContainsFunc(b.Limits.Commands, func(other []string) bool { return slices.Equal(argv, other) })
	})
	limits.Scripts = slices.DeleteFunc(slices.Clone(limits.Scripts), func(s wire.AllowedScript) bool { return !slices.Contains(b.Limits.Scripts, s) })
	limits.Files = limits.Files && b.Limits.Files
	limits.Releases = slices.DeleteFunc(slices.Clone(limits.Releases), func(name string) bool { return !slices.Contains(b.Limits.Releases, name) })
	return common, common.Confined()
}
