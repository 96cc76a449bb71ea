package machine

import (
	"testing"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machinecred"
)

func TestSwitchByRenewalNeedsRequestTokenAndKey(t *testing.T) { // R27
	now := time.Now().UTC()
	digest := func(text string) secret.Digest { return secret.FromString(text).Digest() }
	for name, change := range map[string]func(*Row, *Certification){
		"":                       func(*Row, *Certification) {},
		"no request":             func(r *Row, c *Certification) { r.Asked.Rotate, c.Switch.RequestedAt = time.Time{}, time.Time{} },
		"an ordinary rotation":   func(r *Row, _ *Certification) { r.Credential.Keys.Toward = machinecred.NoKind },
		"an earlier request":     func(_ *Row, c *Certification) { c.Switch.RequestedAt = now.Add(-time.Hour) },
		"a wrong token":          func(_ *Row, c *Certification) { c.Bearer = digest("guess") },
		"a thief's key":          func(_ *Row, c *Certification) { c.Key = digest("thief") },
		"a replaced key":         func(_ *Row, c *Certification) { c.Key = digest("past") },
		"the old token as a new": func(_ *Row, c *Certification) { c.Switch.Digest = c.Bearer },
	} {
		r := &Row{ID: "m_1", Asked: Asked{Rotate: now}, Credential: machinecred.Row{Generation: 2, Current: digest("old"),
			Keys: machinecred.Keys{Mtls: true, Toward: machinecred.Bearer, Key: digest("key"), Past: digest("past")}}}
		c := Certification{Bearer: digest("old"), Key: digest("key"), At: now, Switch: &Switch{RequestedAt: now, Generation: 3, Digest: digest("new")}}
		change(r, &c)
		r.Certify(c)
		if r.Credential.Judge(digest("old")) != machinecred.Barred {
			t.Errorf("%q: the old token works without the certificate", name)
		}
		if got, want := r.Credential.Judge(c.Switch.Digest) == machinecred.Next, name == ""; got != want {
			t.Errorf("%q: the new token is accepted: %v, want %v", name, got, want)
		}
	}
}
