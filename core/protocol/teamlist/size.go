package teamlist

import "slices"

// A team cannot give a right that takes it past these limits. They never refuse a removal (invariant 7), so a team can be
// larger.
const (
	// MaxTeamBytes limits all lists together, because each computer keeps and verifies them all.
	MaxTeamBytes = 16 << 20
	// MaxTeamLists stays below the number of lists that older programs follow.
	MaxTeamLists = 4000
	// MaxRosterBytes limits one list, without its former keys.
	MaxRosterBytes = MaxFile / 2
)

// Size is how much of the limits a team uses.
type Size struct {
	AllListsBytes, ListCount, RosterBytes int
}

// SizeWithNextList returns the size of the team after one more list with this roster.
func (m *Membership) SizeWithNextList(next Roster) Size {
	whole, _ := marshalText(List{Roster: next}) // a roster has only texts and times
	next.FormerKeys = nil
	members, _ := marshalText(List{Roster: next})
	size := Size{AllListsBytes: len(whole), ListCount: len(m.chain.lists) + 1, RosterBytes: len(members)}
	for _, s := range m.chain.lists {
		size.AllListsBytes += len(s.File)
	}
	return size
}

// PercentOfNearestLimit returns the share of the limit that the team is closest to. It is above 100 past a limit.
func (s Size) PercentOfNearestLimit() int {
	share := func(used, limit int) int { return (100*used + limit - 1) / limit }
	return max(share(s.AllListsBytes, MaxTeamBytes), share(s.ListCount, MaxTeamLists), share(s.RosterBytes, MaxRosterBytes))
}

// trimFormerKeysToFit drops former keys that the previous lists name too, until the list fits into a file. Every party
// keeps these removals in its History.
func (l *List) trimFormerKeysToFit(previous []*SignedList) {
	isNew := func(f FormerKey) bool {
		return !slices.ContainsFunc(previous, func(s *SignedList) bool { return s.IsFormerKey(f.Fingerprint) })
	}
	for len(l.FormerKeys) > 0 && !isNew(l.FormerKeys[0]) {
		if text, _ := marshalText(*l); len(text) <= maxText {
			return
		}
		l.FormerKeys = l.FormerKeys[1:]
	}
}
