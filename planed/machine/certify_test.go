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
	for name, change := range map[string]func(*Row, *CertRequest){
		"":                       func(*Row, *CertRequest) {},
		"no request":             func(r *Row, c *CertRequest) { r.Pending.Rotate, c.Switch.RequestedAt = time.Time{}, time.Time{} },
		"an ordinary rotation":   func(r *Row, _ *CertRequest) { r.Credential.Keys.RequestedKind = machinecred.NoKind },
		"an earlier request":     func(_ *Row, c *CertRequest) { c.Switch.RequestedAt = now.Add(-time.Hour) },
		"a wrong token":          func(_ *Row, c *CertRequest) { c.Bearer = digest("guess") },
		"a thief's key":          func(_ *Row, c *CertRequest) { c.NewKey = digest("thief") },
		"a replaced key":         func(_ *Row, c *CertRequest) { c.NewKey = digest("past") },
		"the old token as a new": func(_ *Row, c *CertRequest) { c.Switch.Digest = c.Bearer },
	} {
		r := &Row{ID: "m_1", Pending: PendingRequests{Rotate: now}, Credential: machinecred.Row{Generation: 2, Current: digest("old"),
			Keys: machinecred.MTLSState{Enabled: true, RequestedKind: machinecred.Bearer, Current: digest("key"), Previous: digest("past")}}}
		c := CertRequest{Bearer: digest("old"), NewKey: digest("key"), At: now, Switch: &BearerSwitch{RequestedAt: now, Generation: 3, Digest: digest("new")}}
		change(r, &c)
		r.Certify(c)
		if r.Credential.Classify(digest("old")) != machinecred.Barred {
			t.Errorf("%q: the old token works without the certificate", name)
		}
		if got, want := r.Credential.Classify(c.Switch.Digest) == machinecred.Next, name == ""; got != want {
			t.Errorf("%q: the new token is accepted: %v, want %v", name, got, want)
		}
	}
}
