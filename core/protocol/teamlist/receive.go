package teamlist

import (
	"errors"
	"fmt"

	"fleet.example/fleet/core/protocol/signerfile"
)

// ErrUnchained means that a list without a chain was sent to a party that holds one.
var ErrUnchained = errors.New("it has no signature chain, but the current member list does")

// Received is the result of a sync for a machine or a depot.
type Received struct {
	InForce *InForce            // nil for a list without a chain
	List    signerfile.TeamList // it is derived from InForce, if there is one
	// IsStep means that nothing changes, except that the party stores Staged unless that is nil.
	IsStep bool
	Staged *StagedLists
}

// Receive judges a list that a full signer has sent. "inForce" is nil if the party holds no chain, and "staged" if it has had
// no step. "last" is the party's record for the list's team.
func Receive(inForce *InForce, staged *StagedLists, last signerfile.TeamRecord, sent signerfile.TeamList) (Received, error) {
	if sent.Chain == nil {
		if inForce != nil && !sent.TakeOver {
			return Received{}, ErrUnchained
		}
		return Received{List: sent}, sent.CheckFollows(last)
	}

	u, err := ParseUpdate(sent.Chain)
	if err != nil {
		return Received{}, err
	}

	if u.StepTo != "" {
		if inForce == nil {
			return Received{}, ErrGap
		}
		staged, err = inForce.Stage(u, staged)
		return Received{IsStep: true, Staged: staged}, err
	}

	var next *InForce
	if inForce == nil {
		next, err = FromFirstUpdate(u)
	} else {
		next, err = inForce.Apply(u, staged)
		last.Former = nil // the chain shows what a list follows
	}

	isPinned := len(u.History.Lists) > 0
	if sent.TakeOver && (IsOtherTeamOrFork(err) || (isPinned && errors.Is(err, ErrGap))) {
		next, err = FromFirstUpdate(u)
		last = signerfile.TeamRecord{}
	}

	switch {
	case err != nil:
		return Received{}, err
	case next.Head.Team != sent.Team:
		return Received{}, errUpdate
	case next.Head.Digest != u.Head:
		return Received{}, fmt.Errorf("%w: it has version %d, and this is version %d",
			signerfile.ErrOlderList, next.Head.Number, next.chain.history.Lists[u.Head].Number)
	}

	list := next.FlatList(next.InitialUpdate())
	list.SyncAuthorizedKeys = sent.SyncAuthorizedKeys
	return Received{InForce: next, List: list}, list.CheckFollows(last)
}

// IsOtherTeamOrFork reports whether signerfile.TeamList.TakeOver overrides a refusal.
func IsOtherTeamOrFork(err error) bool {
	return errors.Is(err, ErrOtherTeam) || errors.Is(err, ErrFork) || errors.Is(err, ErrUnchained)
}

// Load opens the lists in a text that a party has stored. The text can be longer than an update.
func Load(text []byte) (*InForce, error) {
	u, err := parseLines(text)
	if err != nil {
		return nil, err
	}
	return FromFirstUpdate(u)
}
