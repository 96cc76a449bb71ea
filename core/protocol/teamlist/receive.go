package teamlist

import (
	"errors"
	"fmt"

	"fleet.example/fleet/core/protocol/signerfile"
)

// ErrUnchained means that a list without a chain was sent to a party that holds one.
var ErrUnchained = errors.New("it has no signature chain, but the current member list does")

// SyncResult is the result of a sync for a machine or a depot.
type SyncResult struct {
	Membership *Membership         // nil for a list without a chain
	TeamList   signerfile.TeamList // it is derived from Membership, if there is one
	// OnlyStaged means that nothing changes, except that the party stores Staged unless that is nil.
	OnlyStaged bool
	Staged     *StagedLists
}

// VerifyReceivedList judges a list that a full signer has sent. "inForce" is nil if the party holds no chain, and "staged"
// if it has had no step. "last" is the party's record for the list's team.
func VerifyReceivedList(inForce *Membership, staged *StagedLists, last signerfile.LastSeenList, sent signerfile.TeamList) (SyncResult, error) {
	if sent.ChainUpdateText == nil {
		if inForce != nil && !sent.ReplaceOtherChain {
			return SyncResult{}, ErrUnchained
		}
		return SyncResult{TeamList: sent}, sent.CheckNotOlderThan(last)
	}

	u, err := ParseUpdate(sent.ChainUpdateText)
	if err != nil {
		return SyncResult{}, err
	}

	if u.StepEndDigest != "" {
		if inForce == nil {
			return SyncResult{}, ErrGap
		}
		staged, err = inForce.StageStep(u, staged)
		return SyncResult{OnlyStaged: true, Staged: staged}, err
	}

	var next *Membership
	if inForce == nil {
		next, err = FromTrustedUpdate(u)
	} else {
		next, err = inForce.WithUpdate(u, staged)
		last.FormerFingerprints = nil // the chain shows what a list follows
	}

	isPinned := len(u.History.Lists) > 0
	isOtherChain := IsOtherTeamOrFork(err) || (isPinned && errors.Is(err, ErrGap))
	if sent.ReplaceOtherChain && isOtherChain {
		next, err = FromTrustedUpdate(u)
		last = signerfile.LastSeenList{}
	}

	switch {
	case err != nil:
		return SyncResult{}, err
	case next.CurrentList.TeamID != sent.TeamID:
		return SyncResult{}, errUpdate
	case next.CurrentList.Digest != u.HeadDigest:
		return SyncResult{}, fmt.Errorf("%w: it has version %d, and this is version %d",
			signerfile.ErrOlderList, next.CurrentList.VersionNumber, next.chain.history.Lists[u.HeadDigest].Number)
	}

	list := next.TeamListWithUpdate(next.InitialUpdate())
	list.SyncAuthorizedKeys = sent.SyncAuthorizedKeys
	return SyncResult{Membership: next, TeamList: list}, list.CheckNotOlderThan(last)
}

// IsOtherTeamOrFork reports whether signerfile.TeamList.ReplaceOtherChain overrides a refusal.
func IsOtherTeamOrFork(err error) bool {
	return errors.Is(err, ErrOtherTeam) || errors.Is(err, ErrFork) || errors.Is(err, ErrUnchained)
}

// LoadMembership opens the lists in a text that a party has stored. The text can be longer than an update.
func LoadMembership(text []byte) (*Membership, error) {
	u, err := parseUpdateUnbounded(text)
	if err != nil {
		return nil, err
	}
	return FromTrustedUpdate(u)
}
