package index

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// Query is a selection plus the data needed to compute presence. The index does not contain the times of
// check-ins, because a plain check-in must not wait for the index lock.
type Query struct {
	store.Selection
	PlaneEpoch machine.Epoch
	// LastCheckInMicros returns the time of a machine's last check-in in microseconds since 1970, or 0.
	LastCheckInMicros func(slot uint32) int64
}

// Indexes into the presences array.
const (
	present = iota
	absent
	never
)

var presences = [...]string{present: wire.Present, absent: wire.Absent, never: wire.Never}

// stateTable holds one value for each combination of traits and presence.
type stateTable[T any] [machine.TraitsLimit][len(presences)]T

// blocksPerLock is how many blocks a search reads before it releases the lock.
const blocksPerLock = 32

// search is one run of a query.
type search struct {
	Query
	onMatch func(b *block, i, presence int) (more bool) // runs with the lock held

	namePrefix                    string   // all selected names start with this text
	requiredTerms, forbiddenTerms []termID // required and forbidden terms; valid only while the lock is held
	statesComputed                bool     // whether precomputeStates has set the fields below
	selectedStates                stateTable[bool]
	presentSinceMicros, nowMicros int64 // a machine whose last check-in is between these times is present
}

// runSearch calls s.onMatch for each selected entry after the given sort key.
func (x *Index) runSearch(ctx context.Context, s *search, after wire.MachineSortKey) error {
	if s.namePrefix = cmp.Or(s.Name, s.NamePrefix); s.namePrefix == "" && !wire.MayBeMachineIDPrefix(s.NameOrIDPrefix) {
		s.namePrefix = s.NameOrIDPrefix
	}
	if after.Name < s.namePrefix {
		after = wire.MachineSortKey{Name: s.namePrefix}
	}

	for more := true; more; after, more = x.searchNextBlocks(s, after) {
		if err := ctx.Err(); err != nil {
			return err
		}
	}

	return nil
}

// searchNextBlocks searches the next blocks. If more is true, the next step must resume after the returned sort key.
func (x *Index) searchNextBlocks(s *search, after wire.MachineSortKey) (last wire.MachineSortKey, more bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()

	s.resolveTerms(&x.terms)
	if slices.Contains(s.requiredTerms, 0) {
		return last, false
	}

	n, i := x.seekAfter(after)
	for end := min(n+blocksPerLock, len(x.blocks)); n < end; n, i = n+1, 0 {
		if !s.searchBlock(x.blocks[n], i) {
			return last, false
		}
	}

	if n == len(x.blocks) {
		return last, false
	}

	b := x.blocks[n-1]
	return b.sortKey(len(b.entries) - 1), true
}

// resolveTerms finds the terms that an entry must have, and those that it must not have.
func (s *search) resolveTerms(d *termDictionary) {
	s.requiredTerms, s.forbiddenTerms = s.requiredTerms[:0], s.forbiddenTerms[:0]
	for _, c := range s.Labels {
		if t := d.termByPair[c.Key][c.Value]; !c.Negated {
			s.requiredTerms = append(s.requiredTerms, t)
		} else if t != 0 {
			s.forbiddenTerms = append(s.forbiddenTerms, t)
		}
	}

	for _, c := range [...][2]string{{keyOwner, s.Owner}, {keyVersion, s.AgentVersion}, {keyBlocker, s.Blocker}} {
		if c[1] != "" {
			s.requiredTerms = append(s.requiredTerms, d.termByPair[c[0]][c[1]])
		}
	}
}

// searchBlock searches a block from entry i on. It returns false if the search has ended.
func (s *search) searchBlock(b *block, i int) bool {
	possible := containsAll(b.packedTerms, s.requiredTerms)
	byName, byTerms := s.namePrefix != "" || s.NameOrIDPrefix != "", len(s.requiredTerms)+len(s.forbiddenTerms) > 0
	candidates, more := make([]int, 0, maxBlockEntries), true
	for ; i < len(b.entries); i++ {
		if more = !byName || !s.isPastNameRange(b.name(i)); !more || !possible {
			break
		}

		e := &b.entries[i]
		if byName && !s.selectsNameOrID(b.name(i), e.machineID[:]) {
			continue
		}
		if byTerms && !s.selectsTerms(b.termsOf(i)) {
			continue
		}
		if !s.statesComputed {
			s.precomputeStates()
		}
		if s.selectedStates[e.traits] != [len(presences)]bool{} {
			candidates = append(candidates, i)
		}
	}

	// The last check-in times are scattered in memory. Reading them in a separate loop lets the processor fetch
	// many at once.
	var last [maxBlockEntries]int64
	for n, i := range candidates {
		last[n] = s.LastCheckInMicros(b.entries[i].machineSlot)
	}

	for n, i := range candidates {
		if p := s.presenceIndex(last[n], b.entries[i].ownCheckInInterval); s.selectedStates[b.entries[i].traits][p] && !s.onMatch(b, i, p) {
			return false
		}
	}

	return more
}

// isPastNameRange reports whether name sorts after every name that the query can match.
func (s *search) isPastNameRange(name []byte) bool {
	if !hasPrefix(name, s.namePrefix) {
		return true
	}
	return s.Name != "" && string(name) != s.Name
}

func (s *search) selectsNameOrID(name, id []byte) bool {
	if !hasPrefix(name, s.NamePrefix) {
		return false
	}
	return hasPrefix(name, s.NameOrIDPrefix) || hasPrefix(id, s.NameOrIDPrefix)
}

func (s *search) selectsTerms(have []termID) bool {
	return containsAll(have, s.requiredTerms) && !slices.ContainsFunc(s.forbiddenTerms, func(t termID) bool { return slices.Contains(have, t) })
}

// precomputeStates precomputes which states are selected. It runs lazily, so a search for an unknown name skips this
// work.
func (s *search) precomputeStates() {
	s.statesComputed, s.presentSinceMicros, s.nowMicros = true, s.Policy.PresenceCutoff(s.Now, s.PlaneEpoch).UnixMicro(), s.Now.UnixMicro()
	for traits := range machine.TraitsLimit {
		for p, presence := range presences {
			s.selectedStates[traits][p] = s.MatchesState(traits.State(presence))
		}
	}
}

func (s *search) presenceIndex(last int64, own machine.OwnInterval) int {
	switch {
	case last == 0:
		return never
	case last > s.nowMicros || own != 0:
		presence, _ := s.Policy.WithOwnInterval(own).Presence(time.UnixMicro(last), s.Now, s.PlaneEpoch)
		return slices.Index(presences[:], presence)
	case last < s.presentSinceMicros:
		return absent
	}
	return present
}

func hasPrefix(b []byte, prefix string) bool {
	return len(b) >= len(prefix) && string(b[:len(prefix)]) == prefix
}

func containsAll(have, want []termID) bool {
	for _, t := range want {
		if !slices.Contains(have, t) {
			return false
		}
	}
	return true
}

// Find implements store.Lists.FindMachines.
func (x *Index) Find(ctx context.Context, q Query, after wire.MachineSortKey, limit int) (found []wire.MachineSortKey, err error) {
	if limit <= 0 {
		return nil, nil
	}
	err = x.runSearch(ctx, &search{Query: q, onMatch: func(b *block, i, _ int) bool {
		found = append(found, b.sortKey(i))
		return len(found) < limit
	}}, after)
	return found, err
}

// MachineStats implements store.Lists.MachineStats.
func (x *Index) MachineStats(ctx context.Context, q Query, label string) (store.MachineStats, error) {
	c := store.MachineStats{MachinesByBlocker: map[string]int{}, ByLabelValue: map[string]*store.Counts{}}
	groups, rest := map[string]*stateTable[int]{}, new(stateTable[int])
	err := x.runSearch(ctx, &search{Query: q, onMatch: func(b *block, i, presence int) bool {
		group := rest
		var terms []termID
		if label != "" || b.entries[i].hasBlockers {
			terms = b.termsOf(i)
		}

		for _, t := range terms {
			switch m := &x.terms.pairByTerm[t]; m.key {
			case keyOwner, keyVersion:
			case keyBlocker:
				c.AddBlocker(m.value, presences[presence], 1)
			case label:
				if g := groups[m.value]; g != nil {
					group = g
				} else if len(groups) < store.MaxGroups {
					group = new(stateTable[int])
					groups[m.value] = group
				}
			}
		}

		group[b.entries[i].traits][presence]++
		return true
	}}, wire.MachineSortKey{})

	sum := func(group *stateTable[int]) (counts store.Counts) {
		for traits := range machine.TraitsLimit {
			for p, n := range group[traits] {
				state := traits.State(presences[p])
				counts.Add(state, n)
				c.Add(state, n)
			}
		}
		return counts
	}

	c.Ungrouped = sum(rest)
	for value, group := range groups {
		c.ByLabelValue[value] = new(sum(group))
	}

	return c, err
}
