package teamdir

import (
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/text/printable"
)

// If two administrators remove each other, the member list forks, and each workstation follows the branch that it saw
// first. That branch may be an attacker's, so fleet reports the conflict for a user to resolve.

// mutualRemovalPrefix is the prefix that marks a mutual removal in View.Problems. A separate field would be cleaner, but
// older versions of fleet reject unknown fields in the stored View.
const mutualRemovalPrefix = ListsDir + ": mutual removal: "

// MutualRemovals describes each case in which two administrators removed or demoted each other on different branches of
// a fork.
func (v *View) MutualRemovals() (found []string) {
	for _, problem := range v.Problems {
		if text, is := strings.CutPrefix(problem, mutualRemovalPrefix); is {
			found = append(found, text)
		}
	}
	return found
}

// addMutualRemovalProblems adds any mutual removals to v.Problems. It puts them first, because the list is truncated and an
// attacker could otherwise hide them behind many invalid files.
func (v *View) addMutualRemovalProblems(chain *teamlist.Chain, head *teamlist.SignedList) {
	for _, other := range v.Chain.OtherForkSides {
		side := chain.List(other.HeadListPin)
		base := chain.CommonAncestor(head, side)
		ours := chain.ListsSince(side.Digest, head.Digest)
		theirs := chain.ListsSince(head.Digest, side.Digest)
		followed := slices.IndexFunc(ours, func(s *teamlist.SignedList) bool {
			return base.IsAdmin(s.SignerFingerprint) && !side.IsAdmin(s.SignerFingerprint)
		})

		ignored := slices.IndexFunc(theirs, func(s *teamlist.SignedList) bool { return head.IsFormerKey(s.SignerFingerprint) })
		if followed < 0 || ignored < 0 {
			continue
		}

		text := fmt.Sprintf("this workstation follows a member list signed by %s, who was removed or demoted on the branch of %s",
			v.SignerName(ours[followed].SignerFingerprint), v.SignerName(theirs[ignored].SignerFingerprint))
		v.Problems = slices.Insert(v.Problems, 0, mutualRemovalPrefix+printable.Line(text))
	}

	v.Problems = v.Problems[:min(len(v.Problems), maxProblems)]
}
