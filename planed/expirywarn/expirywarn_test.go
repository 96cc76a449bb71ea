package expirywarn

import (
	"context"
	"crypto/x509"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func TestExpiring(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	certificate := func(lifetime, left time.Duration) *x509.Certificate {
		return &x509.Certificate{NotBefore: now.Add(left - lifetime), NotAfter: now.Add(left)}
	}
	token := func(name, owner string, lifetime, left time.Duration) store.Token {
		return store.Token{Name: name, Owner: owner, CreatedAt: now.Add(left - lifetime), ExpiresAt: now.Add(left)}
	}

	w := &Watch{
		CertificatesByKind: func() map[string]*x509.Certificate {
			return map[string]*x509.Certificate{
				wire.ExpiryCertificate:  certificate(6*day, 2*day), // its ACME client renews it now
				wire.ExpiryPages:        certificate(90*day, -day),
				wire.ExpiryIntermediate: certificate(1800*day, 60*day),
				wire.ExpiryRoot:         certificate(7000*day, 100*day),
			}
		},
		Tokens: func(context.Context) ([]store.Token, error) {
			return []store.Token{token("ci", "dana", 90*day, 3*day), token("cron", "eli", 90*day, 4*day), token("fresh", "dana", 90*day, 20*day),
				token("job", "dana", time.Hour, time.Minute), token("over", "dana", 90*day, -day)}, nil
		},
	}

	soon, err := w.Expiring(t.Context(), machine.Requester{Person: "dana"}, now)
	var got []string
	for _, e := range soon {
		got = append(got, e.Summary())
	}

	want := []string{
		"the certificate of the pages expired on 2029-12-31",
		"the token ci expires on 2030-01-04",
		"the plane's intermediate expires on 2030-03-02; a lost root.key can be replaced only before then",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}

	if all, _ := w.Expiring(t.Context(), machine.Requester{HasOwnerRole: true}, now); len(all) != len(want)+1 {
		t.Errorf("an owner sees %+v", all)
	}
	if w.IsChainExpired(now) || !w.IsChainExpired(now.Add(3*day)) {
		t.Error("only the certificate of the plane's URL decides whether clients refuse it")
	}
}
