package signedconfig

import (
	"crypto/x509"
	"errors"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/rotation"
)

type fakeAuthority struct{ server ca.Authority }

func (a *fakeAuthority) Current() *ca.Authority { return &a.server }

func (a *fakeAuthority) RetireRoots(roots []*x509.Certificate) error {
	a.server.RetiredRoots = roots
	return nil
}

func newRoot(t *testing.T) *x509.Certificate {
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	root, err := ca.NewRoot(key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return root
}

func TestMachinesMoveOnlyToRootOfThisPlane(t *testing.T) { // R26
	root := newRoot(t)
	own := string(ca.EncodeCert(root))
	for name, c := range map[string]struct {
		roots  string
		planes error
	}{
		"valid":        {own, nil},
		"other plane":  {own, errors.New("other plane")},
		"unknown root": {string(ca.EncodeCert(newRoot(t))), nil},
		"second root":  {own + string(ca.EncodeCert(newRoot(t))), nil},
		"no root":      {"", nil},
	} {
		trust := Trust{Dir: t.TempDir(), Authority: &fakeAuthority{ca.Authority{Root: root}}, CheckURLs: func(*wire.MaterialStatement) error { return c.planes }}
		if err := trust.CheckRotation(rotation.State{Digest: systemRoots}, &wire.MaterialStatement{RootsPEM: c.roots}); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestOldRootIsTrustedUntilRotationNarrows(t *testing.T) { // R26, R27
	old, next := newRoot(t), newRoot(t)
	for step, want := range map[string]bool{wire.StepWiden: true, wire.StepRoll: true, wire.StepNarrow: false} {
		trust := Trust{Authority: &fakeAuthority{ca.Authority{Root: old, ExtraRoots: []*x509.Certificate{next}}}}
		run := &rotation.Run{Step: step, FromVersion: 1, FromDigest: rootDigest(old), ToVersion: 2, ToDigest: rootDigest(next)}
		trust.ActivateVersions(rotation.State{CurrentVersion: 1, Digest: run.FromDigest, Run: run})
		if got := slices.Contains(trust.Authority.Current().TrustedRoots(), old); got != want {
			t.Errorf("%s: got trusted %t", step, got)
		}
	}
}
