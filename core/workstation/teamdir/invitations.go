package teamdir

import (
	"errors"
	"slices"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// InvitationLife is how long the invitation of a person works.
const InvitationLife = 7 * 24 * time.Hour

// partInvitation is stored for each SSH key, so a new invitation replaces the key's previous invitation.
const partInvitation = "invitation"

// Invitation records the age key of an invitation's file, so that each member can seal later keys for it.
type Invitation struct {
	For    string `toml:"for"`    // the fingerprint of the only key that the depot serves
	Reader string `toml:"reader"` // the public age key
	// Until is zero for the file of a limited key, which lasts, and never opens the team's key.
	Until time.Time `toml:"until,omitempty"`
}

func (i Invitation) isLasting() bool { return i.Until.IsZero() }

func (i Invitation) check() error {
	//lint:ignore SA1019 released programs accept only X25519 keys
	if _, err := age.ParseX25519Recipient(i.Reader); err != nil || !wire.IsFingerprint(i.For) {
		return errors.New("an invitation has an invalid key")
	}
	return nil
}

// Invite records an invitation for keys of the team.
func (w Writer) Invite(keys []Key, reader string, now time.Time) error {
	c := change{Header: w.nextHeader()}
	for _, key := range keys {
		i := Invitation{For: key.Fingerprint, Reader: reader}
		if !key.Limited {
			i.Until = now.Add(InvitationLife).UTC().Truncate(time.Second)
		}
		c.Invitations = append(c.Invitations, i)
	}
	return w.writeChange(c)
}

// CloseInvitation records that an invitation is used, so that no member seals a later key for it, whatever the depot says.
func (w Writer) CloseInvitation(reader string, now time.Time) error {
	c := change{Header: w.nextHeader()}
	for _, i := range w.Accepted.openInvitations(now) {
		if i.Reader == reader {
			i.Until = time.Unix(1, 0).UTC()
			c.Invitations = append(c.Invitations, i)
		}
	}
	if len(c.Invitations) == 0 {
		return nil
	}
	return w.writeChange(c)
}

// openInvitations returns the invitations that are still valid. A person's invitation ends when its signer leaves, because
// the signer may have kept a copy.
func (a *Accepted) openInvitations(now time.Time) (open []Invitation) {
	isFull := func(fingerprint string) bool {
		_, key := a.View.Holder(fingerprint)
		return key != nil && !key.Limited
	}
	for p, c := range a.Chain.parts {
		if p.name != partInvitation {
			continue
		}
		i := c.Value.Invitations[slices.IndexFunc(c.Value.Invitations, func(i Invitation) bool { return i.For == p.machine })]
		person, key := a.View.Holder(i.For)
		author, _ := a.View.Holder(c.Signer)
		mayInvite := isFull(c.Signer) && (author.Admin || author == person)
		isOpenForJob := key != nil && key.Limited && i.isLasting()
		isOpenForPerson := now.Before(i.Until) && isFull(i.For) && mayInvite
		if isOpenForJob || isOpenForPerson {
			open = append(open, i)
		}
	}
	return open
}

// JobReader returns the public age key of a limited key's current invitation, or "" if none is recorded.
func (a *Accepted) JobReader(fingerprint string, now time.Time) string {
	for _, i := range a.openInvitations(now) {
		if i.For == fingerprint && i.isLasting() {
			return i.Reader
		}
	}
	return ""
}

// envelopes returns an envelope for each open invitation that is not among "served". It returns none unless the ring has the
// team's present key.
func (a *Accepted) envelopes(ring *keyRing, served []string, now time.Time) (envelopes []depot.Envelope, _ error) {
	for _, i := range a.openInvitations(now) {
		name := depot.InvitationName(i.Reader)
		if slices.Contains(served, name) || ring.find(a.View.Chain.Key) == nil {
			continue
		}
		var public []string
		for _, list := range a.Chain.inForce.Lists() {
			if i.isLasting() {
				public = append(public, list.DirectoryKey)
			} else {
				public = append(public, list.Key)
			}
		}
		sealed, err := depot.Seal([]string{i.Reader}, formatKeys(ring.findAll(public)))
		if err != nil {
			return nil, err
		}
		envelopes = append(envelopes, depot.Envelope{Invitation: name, For: i.For, Until: i.Until, Sealed: sealed})
	}
	return envelopes, nil
}

// WasInvited reports whether the directory records an invitation for a key, also one that has ended.
func (a *Accepted) WasInvited(fingerprint string) bool {
	_, found := a.Chain.parts[part{fingerprint, partInvitation}]
	return found
}
