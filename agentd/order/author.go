package order

import (
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// CheckAuthorStillValid returns a NotStartedError unless work of this key can still start on the machine with this audience.
// `release` is nil for other work than a version. It does not compare scripts, so that a new text
// of an allowed script ends nothing that is published.
func CheckAuthorStillValid(signers func() ([]wire.Signer, error), audience, fingerprint string, release *wire.ReleaseMark, now Clocks) error {
	all, unreadable := signers()
	author, found := signerfile.Find(all, fingerprint)
	switch {
	case !found && unreadable != nil:
		return waitingError(wire.OrderSignersUnreadable)
	case !found, author.IsViewOnly(), !author.IsValidOnMachine(audience), release != nil && !author.MayPublish(release.Name):
		return refusedError(wire.OrderAuthorEnded)
	case author.Limits == nil || author.Limits.ValidUntil.IsZero():
		return nil
	}
	return now.checkBefore(author.Limits.ValidUntil.Time, wire.OrderAuthorEnded)
}

func (r *Runner) checkAuthorStillValid(o *wire.Order) error {
	if o.AuthorFingerprint() == "" {
		return nil
	}
	return CheckAuthorStillValid(r.Signers, r.Gate.AudienceKey.Audience, o.AuthorFingerprint(), o.Release, r.clocks())
}
