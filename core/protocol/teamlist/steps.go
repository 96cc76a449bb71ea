package teamlist

import (
	"maps"
	"slices"
)

// directStepBytes is the size in bytes of the lists in a step that travels over SSH, or to the depot.
const directStepBytes = 2 << 20

// Steps returns the steps that bring a party from the list "known" to the one in force. Each has at most "budget" bytes of
// lists, or a single list. The party applies them when it then gets UpdateSince(h.Head.Digest).
func (h *InForce) Steps(known Digest, budget int) (steps []Update) {
	lacking := h.chain.Between(known, h.Head.Digest)
	for reached := known; len(lacking) > 0; {
		count := 1
		for count < len(lacking) && sizeOf(h.chain.filesWithParents(lacking[:count+1], reached)) <= budget {
			count++
		}

		step := Update{First: h.Head.TeamDigest(), Head: h.Head.Digest, Lists: h.chain.filesWithParents(lacking[:count], reached)}
		for _, s := range lacking[:count] {
			if slices.Contains(s.Previous, reached) {
				reached = s.Digest
			}
		}

		step.StepTo = reached
		steps = append(steps, step)
		lacking = lacking[count:]
	}

	return steps
}

// UpdatesToSend returns the updates that a full signer sends, one after the other, to a party that holds the list "known".
func (h *InForce) UpdatesToSend(known Digest) []Update {
	if !h.HasList(known) {
		return []Update{h.InitialUpdate()}
	}
	if u := h.UpdateSince(known); u.Size() <= directStepBytes {
		return []Update{u}
	}
	return append(h.Steps(known, directStepBytes), h.UpdateSince(h.Head.Digest))
}

// StagedLists is the verified lists that steps have brought. They grant nothing (invariant 6).
type StagedLists struct {
	goalHead Digest      // the Head of the last step
	reached  *SignedList // the StepTo of the furthest step
	// chain has the history of "reached". It can also have the other side of a fork, which a later step joins.
	chain *Chain
}

// follows reports whether the staged lists continue the party's. s can be nil.
func (s *StagedLists) follows(h *InForce) bool {
	if s == nil {
		return false
	}
	_, known := s.chain.history.Lists[h.Head.Digest]
	return known
}

// Stage returns the staged lists after a step from anybody. "staged" can be nil, and so is the result if the step has
// brought nothing. A step toward another goal starts again from the list in force, if it can.
func (h *InForce) Stage(step Update, staged *StagedLists) (*StagedLists, error) {
	if step.First != h.Head.TeamDigest() {
		return nil, ErrOtherTeam
	}

	start := &StagedLists{reached: h.Head, chain: h.chain}
	switch {
	case !staged.follows(h):
		return start.afterStep(step)
	case staged.goalHead != step.Head:
		if next, err := start.afterStep(step); err == nil {
			return next, nil
		}
	}

	return staged.afterStep(step)
}

func (s *StagedLists) afterStep(step Update) (*StagedLists, error) {
	to := step.StepTo
	if _, passed := s.chain.history.Lists[to]; passed {
		to = s.reached.Digest
	}
	c, err := s.chain.advance(s.reached, to, step.Lists)
	if err != nil || len(c.lists) == len(s.chain.lists) {
		return nil, err
	}
	c.history = c.history.withLists(c.listsUpTo(to))
	return &StagedLists{goalHead: step.Head, reached: c.List(to), chain: c}, nil
}

// Format returns the text that LoadStaged reads. It has only the lists that a further step can need.
func (s *StagedLists) Format() []byte {
	otherSide := maps.Clone(s.chain.lists)
	for d := range s.chain.history.Lists {
		delete(otherSide, d)
	}
	lists := append([]File{s.chain.first.File, s.reached.File}, s.chain.filesWithParents(sortedLists(otherSide), s.reached.Digest)...)
	return Update{First: s.chain.first.Digest, Head: s.goalHead, StepTo: s.reached.Digest, History: s.chain.history, Lists: lists}.Format()
}

// LoadStaged opens the staged lists that a party has stored. It returns nil for a damaged text, because the steps can be
// repeated.
func LoadStaged(text []byte) *StagedLists {
	u, err := ParseUpdate(text)
	if err != nil {
		return nil
	}
	c, err := chainOf(u)
	if err != nil || c.List(u.StepTo) == nil {
		return nil
	}
	return &StagedLists{goalHead: u.Head, reached: c.List(u.StepTo), chain: c}
}
