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
		"": func(*Row, *CertRequest) {},
		"no request": func(r *Row, c *CertRequest) {
			r.PendingRequests.RotateRequestedAt, c.SwitchToBearer.RequestedAt = time.Time{}, time.Time{}
		},
		"an ordinary rotation":   func(r *Row, _ *CertRequest) { r.Credential.MTLS.RequestedKind = machinecred.NoKind },
		"an earlier request":     func(_ *Row, c *CertRequest) { c.SwitchToBearer.RequestedAt = now.Add(-time.Hour) },
		"a wrong token":          func(_ *Row, c *CertRequest) { c.BearerDigest = digest("guess") },
		"a thief's key":          func(_ *Row, c *CertRequest) { c.NewKeyDigest = digest("thief") },
		"a replaced key":         func(_ *Row, c *CertRequest) { c.NewKeyDigest = digest("past") },
		"the old token as a new": func(_ *Row, c *CertRequest) { c.SwitchToBearer.NewTokenDigest = c.BearerDigest },
	} {
		r := &Row{ID: "m_1", PendingRequests: PendingRequests{RotateRequestedAt: now}, Credential: machinecred.Row{Generation: 2, CurrentSecret: digest("old"),
			MTLS: machinecred.MTLSState{Enabled: true, RequestedKind: machinecred.Bearer, CurrentKey: digest("key"), PreviousKey: digest("past")}}}
		c := CertRequest{BearerDigest: digest("old"), NewKeyDigest: digest("key"), At: now, SwitchToBearer: &BearerSwitch{RequestedAt: now, NewGeneration: 3, NewTokenDigest: digest("new")}}
		change(r, &c)
		r.AuthorizeCertificate(c)
		if r.Credential.ClassifySecret(digest("old")) != machinecred.Barred {
			t.Errorf("%q: the old token works without the certificate", name)
		}
		if got, want := r.Credential.ClassifySecret(c.SwitchToBearer.NewTokenDigest) == machinecred.Next, name == ""; got != want {
			t.Errorf("%q: the new token is accepted: %v, want %v", name, got, want)
		}
	}
}
