package teamlist

import (
	"maps"
	"slices"
)

// directStep is the size in bytes of the lists in a step that travels over SSH, or to the depot.
const directStep = 2 << 20

// Steps returns the steps that bring a party from the list "known" to the one in force. Each has at most "budget" bytes of
// lists, or a single list. The party applies them when it then gets Update(h.Head.Digest).
func (h *InForce) Steps(known Digest, budget int) (steps []Update) {
	lacking := h.chain.Between(known, h.Head.Digest)
	for reached := known; len(lacking) > 0; {
		count := 1
		for count < len(lacking) && sizeOf(h.chain.withBases(lacking[:count+1], reached)) <= budget {
			count++
		}

		step := Update{First: h.Head.Identity(), Head: h.Head.Digest, Lists: h.chain.withBases(lacking[:count], reached)}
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

// Route returns the updates that a full signer sends, one after the other, to a party that holds the list "known".
func (h *InForce) Route(known Digest) []Update {
	if !h.Has(known) {
		return []Update{h.ForNewParty()}
	}
	if u := h.Update(known); u.Size() <= directStep {
		return []Update{u}
	}
	return append(h.Steps(known, directStep), h.Update(h.Head.Digest))
}

// Staged is the verified lists that steps have brought. They grant nothing (invariant 6).
type Staged struct {
	goal    Digest  // the Head of the last step
	reached *Signed // the StepTo of the furthest step
	// chain has the history of "reached". It can also have the other side of a fork, which a later step joins.
	chain *Chain
}

// follows reports whether the staged lists continue the party's. s can be nil.
func (s *Staged) follows(h *InForce) bool {
	if s == nil {
		return false
	}
	_, known := s.chain.history.Lists[h.Head.Digest]
	return known
}

// Stage returns the staged lists after a step from anybody. "staged" can be nil, and so is the result if the step has
// brought nothing. A step toward another goal starts again from the list in force, if it can.
func (h *InForce) Stage(step Update, staged *Staged) (*Staged, error) {
	if step.First != h.Head.Identity() {
		return nil, ErrOtherTeam
	}

	start := &Staged{reached: h.Head, chain: h.chain}
	switch {
	case !staged.follows(h):
		return start.afterStep(step)
	case staged.goal != step.Head:
		if next, err := start.afterStep(step); err == nil {
			return next, nil
		}
	}

	return staged.afterStep(step)
}

func (s *Staged) afterStep(step Update) (*Staged, error) {
	to := step.StepTo
	if _, passed := s.chain.history.Lists[to]; passed {
		to = s.reached.Digest
	}
	c, err := s.chain.advance(s.reached, to, step.Lists)
	if err != nil || len(c.lists) == len(s.chain.lists) {
		return nil, err
	}
	c.history = c.history.with(c.upTo(to))
	return &Staged{goal: step.Head, reached: c.List(to), chain: c}, nil
}

// Format returns the text that LoadStaged reads. It has only the lists that a further step can need.
func (s *Staged) Format() []byte {
	otherSide := maps.Clone(s.chain.lists)
	for d := range s.chain.history.Lists {
		delete(otherSide, d)
	}
	lists := append([]File{s.chain.first.File, s.reached.File}, s.chain.withBases(inOrder(otherSide), s.reached.Digest)...)
	return Update{First: s.chain.first.Digest, Head: s.goal, StepTo: s.reached.Digest, History: s.chain.history, Lists: lists}.Format()
}

// LoadStaged opens the staged lists that a party has stored. It returns nil for a damaged text, because the steps can be
// repeated.
func LoadStaged(text []byte) *Staged {
	u, err := ParseUpdate(text)
	if err != nil {
		return nil
	}
	c, err := chainOf(u)
	if err != nil || c.List(u.StepTo) == nil {
		return nil
	}
	return &Staged{goal: u.Head, reached: c.List(u.StepTo), chain: c}
}
