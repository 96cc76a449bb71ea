package teamlist

import (
	"maps"
	"slices"
)

// directStepBytes is the size in bytes of the lists in a step that travels over SSH, or to the depot.
const directStepBytes = 2 << 20

// StepUpdates returns the steps that bring a party from the list "known" to the one in force. Each has at most "budget" bytes of
// lists, or a single list. The party applies them when it then gets UpdateSince(m.CurrentList.Digest).
func (m *Membership) StepUpdates(known Digest, budget int) (steps []Update) {
	lacking := m.chain.ListsSince(known, m.CurrentList.Digest)
	for reached := known; len(lacking) > 0; {
		count := 1
		for count < len(lacking) && totalSizeInUpdate(m.chain.filesWithParents(lacking[:count+1], reached)) <= budget {
			count++
		}

		step := Update{FirstListDigest: m.CurrentList.FirstListDigest(), HeadDigest: m.CurrentList.Digest,
			Lists: m.chain.filesWithParents(lacking[:count], reached)}
		for _, s := range lacking[:count] {
			if slices.Contains(s.PreviousDigests, reached) {
				reached = s.Digest
			}
		}

		step.StepEndDigest = reached
		steps = append(steps, step)
		lacking = lacking[count:]
	}

	return steps
}

// UpdatesToSend returns the updates that a full signer sends, one after the other, to a party that holds the list "known".
func (m *Membership) UpdatesToSend(known Digest) []Update {
	if !m.IsCurrentOrAncestor(known) {
		return []Update{m.InitialUpdate()}
	}
	if u := m.UpdateSince(known); u.FormattedSizeBound() <= directStepBytes {
		return []Update{u}
	}
	return append(m.StepUpdates(known, directStepBytes), m.UpdateSince(m.CurrentList.Digest))
}

// StagedLists is the verified lists that steps have brought. They grant nothing (invariant 6).
type StagedLists struct {
	goalHead     Digest      // the HeadDigest of the last step
	furthestList *SignedList // the StepEndDigest of the furthest step
	// chain has the history of furthestList. It can also have the other side of a fork, which a later step joins.
	chain *Chain
}

// continuesFrom reports whether the staged lists continue the party's. s can be nil.
func (s *StagedLists) continuesFrom(h *Membership) bool {
	if s == nil {
		return false
	}
	_, known := s.chain.history.Lists[h.CurrentList.Digest]
	return known
}

// StageStep returns the staged lists after a step from anybody. "staged" can be nil, and so is the result if the step has
// brought nothing. A step toward another goal starts again from the list in force, if it can.
func (m *Membership) StageStep(step Update, staged *StagedLists) (*StagedLists, error) {
	if step.FirstListDigest != m.CurrentList.FirstListDigest() {
		return nil, ErrOtherTeam
	}

	start := &StagedLists{furthestList: m.CurrentList, chain: m.chain}
	switch {
	case !staged.continuesFrom(m):
		return start.afterStep(step)
	case staged.goalHead != step.HeadDigest:
		if next, err := start.afterStep(step); err == nil {
			return next, nil
		}
	}

	return staged.afterStep(step)
}

func (s *StagedLists) afterStep(step Update) (*StagedLists, error) {
	to := step.StepEndDigest
	if _, passed := s.chain.history.Lists[to]; passed {
		to = s.furthestList.Digest
	}
	c, err := s.chain.extendedTo(s.furthestList, to, step.Lists)
	if err != nil || len(c.lists) == len(s.chain.lists) {
		return nil, err
	}
	c.history = c.history.withLists(c.listAndAncestors(to))
	return &StagedLists{goalHead: step.HeadDigest, furthestList: c.List(to), chain: c}, nil
}

// Format returns the text that LoadStaged reads. It has only the lists that a further step can need.
func (s *StagedLists) Format() []byte {
	otherSide := maps.Clone(s.chain.lists)
	for d := range s.chain.history.Lists {
		delete(otherSide, d)
	}
	lists := append([]SignedFile{s.chain.firstList.File, s.furthestList.File}, s.chain.filesWithParents(sortedLists(otherSide), s.furthestList.Digest)...)
	return Update{FirstListDigest: s.chain.firstList.Digest, HeadDigest: s.goalHead, StepEndDigest: s.furthestList.Digest,
		History: s.chain.history, Lists: lists}.Format()
}

// LoadStaged opens the staged lists that a party has stored. It returns nil for a damaged text, because the steps can be
// repeated.
func LoadStaged(text []byte) *StagedLists {
	u, err := ParseUpdate(text)
	if err != nil {
		return nil
	}
	c, err := chainFromUpdate(u)
	if err != nil || c.List(u.StepEndDigest) == nil {
		return nil
	}
	return &StagedLists{goalHead: u.HeadDigest, furthestList: c.List(u.StepEndDigest), chain: c}
}
