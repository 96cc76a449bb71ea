package teamlist

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// describe lists the members by name, with a star after each administrator.
func describe(r Roster) string {
	var names []string
	for _, m := range r.Members {
		if m.Admin {
			m.Name += "*"
		}
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func admit(p person, admin bool) func(*Roster) {
	return func(r *Roster) { r.Members = append(r.Members, p.member(admin)) }
}

func setAdmin(p person, admin bool) func(*Roster) {
	return func(r *Roster) { r.Member(string(p)).Admin = admin }
}

func TestMergeGivesNoContestedRight(t *testing.T) { // R46
	base := newTeam()
	secondKey := func(r *Roster) { r.Member("mo").Keys = append(r.Member("mo").Keys, laptop.line()) }
	for name, c := range map[string]struct {
		byDana, byAda func(*Roster)
		want          string
	}{
		"independent changes":        {remove(mo), admit(laptop, false), "ada* dana* laptop"},
		"removed and promoted":       {remove(mo), setAdmin(mo, true), "ada* dana*"},
		"new key of removed member":  {remove(mo), secondKey, "ada* dana*"},
		"added with different roles": {admit(laptop, false), admit(laptop, true), "ada* dana* laptop mo"},
		"addition by demoted key":    {setAdmin(ada, false), admit(laptop, false), "ada dana* mo"},
		"removal by demoted key":     {setAdmin(ada, false), remove(mo), "ada dana*"},
		"removal by removed key":     {remove(ada), remove(mo), "dana* mo"},
	} {
		accepted, side := next(base, dana, c.byDana), next(base, ada, c.byAda).CurrentList
		chain := accepted.chain.cloneAndAddValid([]SignedFile{side.File})
		for _, sides := range [][]*SignedList{{accepted.CurrentList, side}, {side, accepted.CurrentList}} {
			if got := describe(chain.MergeFork(accepted.CurrentList, sides, time.Time{})); got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		}
	}
}

func TestUndoReachesKeysThatSuspectPromoted(t *testing.T) { // R46
	base := newTeam()
	h := next(next(next(base, ada, admit(laptop, true)), laptop, remove(mo)), dana, admit(tablet, false))
	for suspect, want := range map[person]string{mo: "ada* dana* laptop* tablet", laptop: "ada* dana* laptop* mo tablet", ada: "ada* dana* mo tablet"} {
		got := h.chain.UndoSuspectChanges(h.CurrentList.Roster, h.chain.ListsSince(base.CurrentList.Digest, h.CurrentList.Digest), func(s *SignedList) bool { return s.SignerFingerprint == suspect.fingerprint() })
		if describe(got) != want {
			t.Errorf("suspect %s: got %q, want %q", suspect, describe(got), want)
		}
	}
}

func TestRosterNeedsAdministratorWithFullKey(t *testing.T) { // R46
	for name, m := range map[string]Member{
		"valid":            dana.member(true),
		"no administrator": dana.member(false),
		"restricted key":   {Name: "dana", Admin: true, Keys: []string{ordersOnlyLine(dana)}},
	} {
		r, want := Roster{Members: []Member{m}}, name == "valid"
		if err := r.Check(); (err == nil) != want {
			t.Errorf("%s: got %v", name, err)
		}
		if r.Keys()[0].Admin != want {
			t.Errorf("%s: want administrator's key %t", name, want)
		}
	}
}

func TestIsSubsetOfDetectsEveryGain(t *testing.T) { // R46, R49
	base := next(newTeam(), dana, remove(tablet)).CurrentList
	for name, edit := range map[string]func(*Roster){
		"removal":           remove(mo),
		"addition":          admit(laptop, false),
		"promotion":         setAdmin(mo, true),
		"forgotten removal": func(r *Roster) { r.FormerKeys = nil },
	} {
		r := base.Clone()
		edit(&r)
		if got := r.GrantsNoMoreThan(&base.Roster); got != (name == "removal") {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
