package teamlist

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/signerfile"
)

// party stores what a machine or a depot stores, as texts.
type party struct{ lists, staged []byte }

func (p *party) inForce() *Membership { return must(LoadMembership(p.lists)) }

func (p *party) receive(from *Membership, u Update, takeOver bool) error {
	list := from.TeamListWithUpdate(u)
	list.ReplaceOtherChain = takeOver
	inForce, _ := LoadMembership(p.lists)
	got, err := VerifyReceivedList(inForce, LoadStaged(p.staged), signerfile.LastSeenList{}, must(signerfile.ParseTeamList(list.Format())))
	switch {
	case err != nil:
	case !got.OnlyStaged:
		p.lists = got.Membership.InitialUpdate().Format()
	case got.Staged != nil:
		p.staged = got.Staged.Format()
	}

	return err
}

// follow gives the party one list in each step, and then the update that applies them.
func (p *party) follow(t *testing.T, from *Membership) {
	t.Helper()
	known := p.inForce().CurrentList.Digest
	for _, u := range append(from.StepUpdates(known, 0), from.UpdateSince(from.CurrentList.Digest)) {
		if p.inForce().CurrentList.Digest != known {
			t.Fatal("a step has changed the list in force")
		}
		if err := p.receive(from, u, false); err != nil {
			t.Fatal(err)
		}
	}

	if p.inForce().CurrentList.Digest != from.CurrentList.Digest {
		t.Fatal("the party has not reached the list")
	}
}

func pinnedAt(h *Membership) *party { return &party{lists: h.SnapshotUpdate(0).Format()} }

// later returns the chain after some lists that differ only in their numbers.
func later(h *Membership, by person, count int) *Membership {
	for range count {
		h = next(h, by, func(*Roster) {})
	}
	return h
}

func joined(a, b *Membership) *Membership {
	s := must(SignList(List{TeamAgeKey: a.CurrentList.TeamAgeKey, Roster: a.CurrentList.Roster}, dana, a.CurrentList, b.CurrentList))
	return must(a.WithUpdate(Update{FirstListDigest: s.FirstDigest, HeadDigest: s.Digest, Lists: append(b.UpdateSince("").Lists, s.File)}, nil))
}

func TestStepsCrossFork(t *testing.T) { // R49
	first := newTeam()
	base := later(first, dana, 3)
	ours, theirs := later(base, dana, 3), later(base, ada, 5)
	end := later(joined(ours, theirs), dana, 2)
	for name, start := range map[string]*Membership{"before the fork": first, "at the fork": base, "short side": ours, "long side": theirs} {
		t.Run(name, func(t *testing.T) {
			pinnedAt(start).follow(t, end)
			if err := pinnedAt(start).receive(end, end.UpdateSince(start.CurrentList.Digest), false); err != nil {
				t.Errorf("in one update: %v", err)
			}
		})
	}
}

func TestStepsGrantNothingWithoutLast(t *testing.T) { // R49
	start := newTeam()
	middle := later(start, dana, 2)
	end := later(middle, dana, 3)
	steps := end.StepUpdates(start.CurrentList.Digest, 0)
	for name, test := range map[string]struct {
		steps []int
		want  error
	}{
		"all":                     {[]int{0, 1, 2, 3, 4}, nil},
		"some are repeated":       {[]int{0, 1, 2, 0, 3, 1, 4}, nil},
		"one is withheld":         {[]int{0, 1, 3, 4}, ErrGap},
		"the last one is missing": {[]int{0, 1, 2, 3}, ErrGap},
	} {
		t.Run(name, func(t *testing.T) {
			p := pinnedAt(start)
			for _, i := range test.steps {
				p.receive(end, steps[i], false)
			}
			if err := p.receive(end, end.UpdateSince(end.CurrentList.Digest), false); !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
			if test.want != nil {
				p.follow(t, middle) // a colleague whose checkout ends before the staged lists
			}
		})
	}

	if _, err := start.WithUpdate(steps[0], nil); !errors.Is(err, ErrGap) {
		t.Errorf("a program that knows no steps gets %v", err)
	}
}

func TestPinnedPartyJudgesAsOneWithAllLists(t *testing.T) { // R46
	start := withKey(withKey(newTeam(), ada, laptop), mo, tablet)
	removed := next(later(start, dana, 2), dana, remove(ada))
	returned := later(next(removed, dana, func(r *Roster) { *r = start.CurrentList.Roster }), dana, 2)
	replayed := returned.UpdateSince(returned.CurrentList.Digest)
	replayed.Additions = start.UpdateSince("").Additions

	got := must(pinnedAt(returned).inForce().WithUpdate(replayed, nil))
	for key, want := range map[person]bool{laptop: false, tablet: true} {
		if _, counts := FindKey(got.Keys, key.fingerprint()); counts != want {
			t.Errorf("%s counts: %t", key, counts)
		}
	}

	fork, ahead := later(start, ada, 9), later(returned, dana, 3)
	for name, test := range map[string]struct {
		from     *Membership
		takeOver bool
		want     error
	}{
		"an earlier list":             {removed, true, signerfile.ErrOlderList},
		"a fork":                      {fork, false, ErrFork},
		"a fork that takes over":      {fork, true, nil},
		"a later pin":                 {ahead, false, ErrGap},
		"a later pin that takes over": {ahead, true, nil},
	} {
		if err := pinnedAt(returned).receive(test.from, test.from.SnapshotUpdate(0), test.takeOver); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

func TestFullListStillTakesRemoval(t *testing.T) { // R49
	full := next(withKey(newTeam(), mo, laptop), dana, func(r *Roster) {
		r.FormerKeys = []FormerKey{{MemberName: "mo", Fingerprint: laptop.fingerprint()}}
		for i := range maxText / 115 {
			r.FormerKeys = append(r.FormerKeys, FormerKey{MemberName: "gone", Fingerprint: fmt.Sprintf("SHA256:%042dA", i)})
		}
	})

	end := next(full, dana, func(r *Roster) {
		remove(ada)(r)
		for i := range 150 {
			r.FormerKeys = append(r.FormerKeys, FormerKey{MemberName: strings.Repeat("a", 30), Fingerprint: fmt.Sprintf("SHA256:%042dE", i)})
		}
	})
	if end.CurrentList.IsFormerKey(laptop.fingerprint()) || !end.CurrentList.IsFormerKey(ada.fingerprint()) {
		t.Fatal("want a list with the new removal, and without the oldest one")
	}

	again := withKey(pinnedAt(end).inForce(), mo, laptop)
	if slices.ContainsFunc(again.Keys, func(k Key) bool { return k.Fingerprint == laptop.fingerprint() }) {
		t.Error("a removed key has returned")
	}
}
