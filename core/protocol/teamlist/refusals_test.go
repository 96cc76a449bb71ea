package teamlist

import (
	"bytes"
	"crypto/rand"
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// signEdited signs a changed copy of list without the checks of SignList.
func signEdited(list List, by person, edit func(*List)) File {
	list.Roster = list.Clone()
	list.Signer = by.fingerprint()
	edit(&list)
	return must(signJSON(list, by))
}

func unedited(*List) {}

func ordersOnlyLine(p person) string {
	key := must(ParseKey(p.line()))
	key.OrdersOnly = true
	return Key{Signer: key}.Line()
}

func TestFirstListMustBeValidAndSignedByItsAdministrator(t *testing.T) { // R46
	first := newTeam().Head
	must(NewChain(signEdited(first.List, dana, unedited)))
	for name, edit := range map[string]func(*List){
		"signer is no administrator": func(l *List) { l.Members[0].Admin = false },
		"signer is restricted":       func(l *List) { l.Members[0].Keys[0] = ordersOnlyLine(dana) },
		"names another signer":       func(l *List) { l.Signer = ada.fingerprint() },
		"names a first list":         func(l *List) { l.First = first.Digest },
		"has a predecessor":          func(l *List) { l.Previous = []Digest{first.Digest} },
		"other kind":                 func(l *List) { l.Kind = KindKey },
		"path as team ID":            func(l *List) { l.Team = "../" + l.Team[3:] },
		"number too low":             func(l *List) { l.Number = 0 },
		"number too high":            func(l *List) { l.Number = maxNumber + 1 },
		"duplicate name":             func(l *List) { l.Members[2].Name = "ada" },
		"two keys in one entry":      func(l *List) { l.Members[2].Keys[0] += "\n" + laptop.line() },
		"removed key":                func(l *List) { l.Former = []FormerKey{{Name: "mo", Fingerprint: mo.fingerprint()}} },
	} {
		if _, err := NewChain(signEdited(first.List, dana, edit)); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}

	otherPurpose := slices.Concat(first.File.Text(), must(dana.Sign(first.File.Text(), wire.NamespaceOrder)))
	modified := bytes.Replace(first.File, []byte(`"mo"`), []byte(`"jo"`), 1)
	for name, f := range map[string]File{"unsigned": first.File.Text(), "other purpose": otherPurpose, "modified": modified} {
		if _, err := NewChain(f); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestNextListMustContinueChain(t *testing.T) { // R46
	h := next(newTeam(), dana, func(r *Roster) { r.Member("ada").Admin = false })
	list := next(h, dana, func(r *Roster) { r.Member("mo").Admin = true }).Head.List
	add := func(f File) error { return h.chain.withFiles(nil).Add([]File{f})[0] }
	if err := add(signEdited(list, dana, unedited)); err != nil {
		t.Fatal(err)
	}

	for name, f := range map[string]File{
		"self-promoted signer": signEdited(list, mo, unedited),
		"demoted signer":       signEdited(list, ada, unedited),
		"other first list":     signEdited(list, dana, func(l *List) { l.First = h.Head.Digest }),
		"other team":           signEdited(list, dana, func(l *List) { l.Team = rand.Text() }),
		"no predecessor":       signEdited(list, dana, func(l *List) { l.Previous, l.Number = nil, 1 }),
		"skipped number":       signEdited(list, dana, func(l *List) { l.Number++ }),
		"repeated number":      signEdited(list, dana, func(l *List) { l.Number-- }),
	} {
		if add(f) == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestOnlyFullKeyAddsNewKeys(t *testing.T) { // R46, R49
	h := next(next(newTeam(), dana, remove(ada)), dana, func(r *Roster) { r.Member("mo").Keys[0] = ordersOnlyLine(mo) })
	for name, c := range map[string]struct {
		by, named, added person
		under            Digest
		want             int
	}{
		"valid":                {dana, dana, laptop, h.Head.Digest, 1},
		"restricted signer":    {mo, mo, laptop, h.Head.Digest, 0},
		"names another signer": {dana, mo, laptop, h.Head.Digest, 0},
		"unknown list":         {dana, dana, laptop, File("other").Digest(), 0},
		"restricted key":       {dana, dana, mo, h.Head.Digest, 0},
		"removed key":          {dana, dana, ada, h.Head.Digest, 0},
	} {
		f := must(signJSON(Addition{Kind: KindKey, List: c.under, Signer: c.named.fingerprint(), Key: c.added.line()}, c.by))
		if got, errs := h.chain.InForceAt(h.Head, []File{f}); len(got.Added) != c.want {
			t.Errorf("%s: got %d additions, errors %v; want %d", name, len(got.Added), errs, c.want)
		}
	}
}

func TestForeignListRequiresTakeOver(t *testing.T) { // R49
	h, other := newTeam(), newTeam()
	for name, sent := range map[string]signerfile.TeamList{"no chain": {Team: h.Head.Team, Number: 9}, "other team": other.FlatList(other.InitialUpdate())} {
		for _, sent.TakeOver = range []bool{false, true} {
			if _, err := Receive(h, nil, signerfile.TeamRecord{}, sent); (err == nil) != sent.TakeOver {
				t.Errorf("%s, takeover %t: got %v", name, sent.TakeOver, err)
			}
		}
	}
}

func TestOnlyForkByRemovedKeyIsVoid(t *testing.T) { // R46
	base := newTeam()
	accepted := next(base, dana, remove(ada))
	for by, want := range map[person]bool{ada: true, dana: false} {
		side := next(base, by, remove(mo)).Head
		if got := accepted.chain.withFiles([]File{side.File}).IsVoidSide(accepted.Head, side); got != want {
			t.Errorf("fork by %s: got void %t, want %t", by, got, want)
		}
	}
}
