package teamdir

import (
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/text/printable"
)

// If two administrators remove each other, a computer follows the list that it has got first. That can be a thief's, so a
// person must decide.

// mutualRemoval starts the problem that names them. The view has no field for it, because released programs reject unknown fields.
const mutualRemoval = ListsDir + ": mutual removal: "

// MutualRemovals describes the administrators who have deposed each other on two sides of a fork.
func (v *View) MutualRemovals() (found []string) {
	for _, problem := range v.Problems {
		if text, is := strings.CutPrefix(problem, mutualRemoval); is {
			found = append(found, text)
		}
	}
	return found
}

// noteMutualRemovals puts them before the other problems, so that refused files cannot hide them.
func (v *View) noteMutualRemovals(chain *teamlist.Chain, head *teamlist.Signed) {
	for _, other := range v.Chain.Sides {
		side := chain.List(other.Pin)
		base := chain.Base(head, side)
		ours := chain.Between(side.Digest, head.Digest)
		theirs := chain.Between(head.Digest, side.Digest)
		followed := slices.IndexFunc(ours, func(s *teamlist.Signed) bool { return base.IsAdmin(s.Signer) && !side.IsAdmin(s.Signer) })
		ignored := slices.IndexFunc(theirs, func(s *teamlist.Signed) bool { return head.IsFormer(s.Signer) })
		if followed < 0 || ignored < 0 {
			continue
		}
		text := fmt.Sprintf("this workstation follows a member list signed by %s, who was removed or demoted on the branch of %s",
			v.SignerName(ours[followed].Signer), v.SignerName(theirs[ignored].Signer))
		v.Problems = slices.Insert(v.Problems, 0, mutualRemoval+printable.Line(text))
	}
	v.Problems = v.Problems[:min(len(v.Problems), maxProblems)]
}
