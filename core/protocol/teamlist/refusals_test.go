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
func signEdited(list List, by person, edit func(*List)) SignedFile {
	list.Roster = list.Clone()
	list.SignerFingerprint = by.fingerprint()
	edit(&list)
	return must(signJSON(list, by))
}

func unedited(*List) {}

func ordersOnlyLine(p person) string {
	key := must(ParseSignerLine(p.line()))
	key.OrdersOnly = true
	return Key{Signer: key}.SignerFileLine()
}

func TestFirstListMustBeValidAndSignedByItsAdministrator(t *testing.T) { // R46
	first := newTeam().CurrentList
	must(NewChain(signEdited(first.List, dana, unedited)))
	for name, edit := range map[string]func(*List){
		"signer is no administrator": func(l *List) { l.Members[0].Admin = false },
		"signer is restricted":       func(l *List) { l.Members[0].Keys[0] = ordersOnlyLine(dana) },
		"names another signer":       func(l *List) { l.SignerFingerprint = ada.fingerprint() },
		"names a first list":         func(l *List) { l.FirstDigest = first.Digest },
		"has a predecessor":          func(l *List) { l.PreviousDigests = []Digest{first.Digest} },
		"other kind":                 func(l *List) { l.DocumentKind = KindKey },
		"path as team ID":            func(l *List) { l.TeamID = "../" + l.TeamID[3:] },
		"number too low":             func(l *List) { l.VersionNumber = 0 },
		"number too high":            func(l *List) { l.VersionNumber = maxNumber + 1 },
		"duplicate name":             func(l *List) { l.Members[2].Name = "ada" },
		"two keys in one entry":      func(l *List) { l.Members[2].Keys[0] += "\n" + laptop.line() },
		"removed key":                func(l *List) { l.FormerKeys = []FormerKey{{MemberName: "mo", Fingerprint: mo.fingerprint()}} },
	} {
		if _, err := NewChain(signEdited(first.List, dana, edit)); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}

	otherPurpose := slices.Concat(first.File.SignedText(), must(dana.Sign(first.File.SignedText(), wire.NamespaceOrder)))
	modified := bytes.Replace(first.File, []byte(`"mo"`), []byte(`"jo"`), 1)
	for name, f := range map[string]SignedFile{"unsigned": first.File.SignedText(), "other purpose": otherPurpose, "modified": modified} {
		if _, err := NewChain(f); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestNextListMustContinueChain(t *testing.T) { // R46
	h := next(newTeam(), dana, func(r *Roster) { r.Member("ada").Admin = false })
	list := next(h, dana, func(r *Roster) { r.Member("mo").Admin = true }).CurrentList.List
	add := func(f SignedFile) error { return h.chain.cloneAndAddValid(nil).VerifyAndAdd([]SignedFile{f})[0] }
	if err := add(signEdited(list, dana, unedited)); err != nil {
		t.Fatal(err)
	}

	for name, f := range map[string]SignedFile{
		"self-promoted signer": signEdited(list, mo, unedited),
		"demoted signer":       signEdited(list, ada, unedited),
		"other first list":     signEdited(list, dana, func(l *List) { l.FirstDigest = h.CurrentList.Digest }),
		"other team":           signEdited(list, dana, func(l *List) { l.TeamID = rand.Text() }),
		"no predecessor":       signEdited(list, dana, func(l *List) { l.PreviousDigests, l.VersionNumber = nil, 1 }),
		"skipped number":       signEdited(list, dana, func(l *List) { l.VersionNumber++ }),
		"repeated number":      signEdited(list, dana, func(l *List) { l.VersionNumber-- }),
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
		"valid":                {dana, dana, laptop, h.CurrentList.Digest, 1},
		"restricted signer":    {mo, mo, laptop, h.CurrentList.Digest, 0},
		"names another signer": {dana, mo, laptop, h.CurrentList.Digest, 0},
		"unknown list":         {dana, dana, laptop, SignedFile("other").TextDigest(), 0},
		"restricted key":       {dana, dana, mo, h.CurrentList.Digest, 0},
		"removed key":          {dana, dana, ada, h.CurrentList.Digest, 0},
	} {
		f := must(signJSON(KeyAddition{Kind: KindKey, BaseListDigest: c.under, SignerFingerprint: c.named.fingerprint(), AddedKey: c.added.line()}, c.by))
		if got, errs := h.chain.MembershipAt(h.CurrentList, []SignedFile{f}); len(got.AcceptedAdditions) != c.want {
			t.Errorf("%s: got %d additions, errors %v; want %d", name, len(got.AcceptedAdditions), errs, c.want)
		}
	}
}

func TestForeignListRequiresTakeOver(t *testing.T) { // R49
	h, other := newTeam(), newTeam()
	for name, sent := range map[string]signerfile.TeamList{"no chain": {TeamID: h.CurrentList.TeamID, Version: 9}, "other team": other.TeamListWithUpdate(other.InitialUpdate())} {
		for _, sent.ReplaceOtherChain = range []bool{false, true} {
			if _, err := VerifyReceivedList(h, nil, signerfile.LastSeenList{}, sent); (err == nil) != sent.ReplaceOtherChain {
				t.Errorf("%s, takeover %t: got %v", name, sent.ReplaceOtherChain, err)
			}
		}
	}
}

func TestOnlyForkByRemovedKeyIsVoid(t *testing.T) { // R46
	base := newTeam()
	accepted := next(base, dana, remove(ada))
	for by, want := range map[person]bool{ada: true, dana: false} {
		side := next(base, by, remove(mo)).CurrentList
		if got := accepted.chain.cloneAndAddValid([]SignedFile{side.File}).IsForkByRemovedKeys(accepted.CurrentList, side); got != want {
			t.Errorf("fork by %s: got void %t, want %t", by, got, want)
		}
	}
}
