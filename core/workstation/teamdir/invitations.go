package teamdir

import (
	"errors"
	"slices"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// InvitationLifetime is how long an invitation for a full key stays valid.
const InvitationLifetime = 7 * 24 * time.Hour

// partInvitation is stored for each SSH key, so a new invitation replaces the key's previous invitation.
const partInvitation = "invitation"

// Invitation records the public half of the age key inside an invitation file. When the team's keys change, any member
// can then encrypt the new keys for that invitation, so that it keeps working.
type Invitation struct {
	ForFingerprint string `toml:"for"`    // the fingerprint of the SSH key that may use the invitation
	ReaderAgeKey   string `toml:"reader"` // the public age key
	// Until is when the invitation expires. It is zero for a limited key, whose invitation is reusable and never gives
	// access to the team's private key.
	Until time.Time `toml:"until,omitempty"`
}

func (i Invitation) isReusable() bool { return i.Until.IsZero() }

func (i Invitation) check() error {
	//lint:ignore SA1019 released programs accept only X25519 keys
	if _, err := age.ParseX25519Recipient(i.ReaderAgeKey); err != nil || !wire.IsFingerprint(i.ForFingerprint) {
		return errors.New("an invitation has an invalid key")
	}
	return nil
}

// RecordInvitation records an invitation for the given SSH keys. "reader" is the public half of the invitation's age key.
func (w Writer) RecordInvitation(keys []Key, reader string, now time.Time) error {
	c := change{Header: w.nextHeader()}
	for _, key := range keys {
		i := Invitation{ForFingerprint: key.Fingerprint, ReaderAgeKey: reader}
		if !key.Limited {
			i.Until = now.Add(InvitationLifetime).UTC().Truncate(time.Second)
		}
		c.Invitations = append(c.Invitations, i)
	}
	return w.writeChange(c)
}

// MarkInvitationUsed marks an invitation as used, so that members stop encrypting new keys for it. The depot tracks this
// too, but is not trusted.
func (w Writer) MarkInvitationUsed(reader string, now time.Time) error {
	c := change{Header: w.nextHeader()}
	for _, i := range w.Accepted.validInvitations(now) {
		if i.ReaderAgeKey == reader {
			i.Until = time.Unix(1, 0).UTC()
			c.Invitations = append(c.Invitations, i)
		}
	}
	if len(c.Invitations) == 0 {
		return nil
	}
	return w.writeChange(c)
}

// validInvitations returns the invitations that are still valid. An invitation for a full key becomes invalid when the
// member who created it leaves, because that member may have kept a copy of the file.
func (a *AcceptedState) validInvitations(now time.Time) (open []Invitation) {
	isFull := func(fingerprint string) bool {
		_, key := a.View.KeyHolder(fingerprint)
		return key != nil && !key.Limited
	}

	for p, c := range a.Chain.latestChangeByPart {
		if p.partName != partInvitation {
			continue
		}

		i := c.Value.Invitations[slices.IndexFunc(c.Value.Invitations, func(i Invitation) bool { return i.ForFingerprint == p.subject })]
		person, key := a.View.KeyHolder(i.ForFingerprint)
		author, _ := a.View.KeyHolder(c.Signer)
		mayInvite := isFull(c.Signer) && (author.Admin || author == person)
		isOpenForJob := key != nil && key.Limited && i.isReusable()

		isOpenForPerson := now.Before(i.Until) && isFull(i.ForFingerprint) && mayInvite
		if isOpenForJob || isOpenForPerson {
			open = append(open, i)
		}
	}

	return open
}

// ReusableInvitationAgeKey returns the public age key of a limited key's current invitation, or "" if none is recorded.
func (a *AcceptedState) ReusableInvitationAgeKey(fingerprint string, now time.Time) string {
	for _, i := range a.validInvitations(now) {
		if i.ForFingerprint == fingerprint && i.isReusable() {
			return i.ReaderAgeKey
		}
	}
	return ""
}

// sealMissingEnvelopes returns, for each valid invitation, the private keys that its holder needs, encrypted for the invitation's
// age key. Full keys get the team's keys, and limited keys get only the directory's keys.
//
// It skips the invitations in "served", for which the depot already has an envelope. It returns nothing if this
// workstation does not have the team's current key.
func (a *AcceptedState) sealMissingEnvelopes(ring *keyRing, served []string, now time.Time) (envelopes []depot.KeyEnvelope, _ error) {
	for _, i := range a.validInvitations(now) {
		name := depot.HashedInvitationName(i.ReaderAgeKey)
		if slices.Contains(served, name) || ring.privateKeyFor(a.View.Chain.TeamPublicKey) == nil {
			continue
		}

		var public []string
		for _, list := range a.Chain.listsInForce.Lists() {
			if i.isReusable() {
				public = append(public, list.DirectoryAgeKey)
			} else {
				public = append(public, list.TeamAgeKey)
			}
		}

		sealed, err := depot.Seal([]string{i.ReaderAgeKey}, formatPrivateKeys(ring.privateKeysFor(public)))
		if err != nil {
			return nil, err
		}
		envelopes = append(envelopes, depot.KeyEnvelope{InvitationName: name, ForFingerprint: i.ForFingerprint, Until: i.Until, SealedTeamKeys: sealed})
	}

	return envelopes, nil
}

// WasInvited reports whether the directory records an invitation for a key, including a used or expired one.
func (a *AcceptedState) WasInvited(fingerprint string) bool {
	_, found := a.Chain.latestChangeByPart[partID{fingerprint, partInvitation}]
	return found
}
