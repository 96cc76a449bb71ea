package storetest

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/rightschange"
	"fleet.example/fleet/planed/store"
)

// keyOrigins plays a thief who hides a key's origin behind a key that he removes again.
func keyOrigins(t *testing.T, f Fixture) { // R49
	s := f.Open(t)
	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	by := Member
	by.SessionDigest = join(t, s, "mo", wire.RoleMember, "SHA256:lost").Digest()
	at := Base

	apply := func(c store.PersonChange) {
		t.Helper()
		c.By = by
		c.At = at
		c.PersonName = "mo"
		if _, err := s.ChangePerson(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}

	apply(store.PersonChange{AddKey: &store.Key{Fingerprint: "SHA256:between", Key: "ssh-ed25519 AAAA"}})
	at = at.Add(rightschange.NewKeyWaitPeriod)
	l, session := login("SHA256:between", secret.Text{}, at)
	if _, err := s.Login(t.Context(), l); err != nil {
		t.Fatal(err)
	}

	by.SessionDigest = session.Digest()
	apply(store.PersonChange{AddKey: &store.Key{Fingerprint: "SHA256:last", Key: "ssh-ed25519 AAAA"}})
	apply(store.PersonChange{RemoveKey: "SHA256:between"})

	persons, _, err := s.Persons(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	origins := map[string][]string{}
	for _, p := range persons {
		for _, k := range p.Keys {
			origins[k.Fingerprint] = k.AddedByKeys
		}
	}
	if !slices.Equal(origins["SHA256:last"], []string{"SHA256:lost", "SHA256:between"}) || origins["SHA256:lost"] != nil {
		t.Errorf("the origins are %v", origins)
	}
}
