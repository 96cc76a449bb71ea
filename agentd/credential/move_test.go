package credential

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"math/big"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"
	"pgregory.net/rapid"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

func signer(t testing.TB) ssh.Signer {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	s, err := ssh.NewSignerFromKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// rootPEM returns a new certificate, of a CA if isCA is set.
func rootPEM(t testing.TB, isCA bool) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	c := &x509.Certificate{SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: "root"}, NotBefore: time.Now(),
		NotAfter: time.Now().Add(time.Hour), IsCA: isCA, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func signed(t testing.TB, by ssh.Signer, namespace string, st wire.MaterialStatement) *wire.Material {
	t.Helper()
	st.Schema = wire.SchemaStatement
	st.SignedAt = wire.HashedTime{Time: time.Unix(1, 0).UTC()}

	b, err := json.Marshal(st)
	if err != nil {
		t.Fatal(err)
	}

	sig, err := artifact.Sign(b, by, namespace)
	if err != nil {
		t.Fatal(err)
	}

	return &wire.Material{Schema: wire.SchemaMaterial, Kind: st.Kind, Version: st.Version, Value: string(b), Signature: string(sig)}
}

func movedTo(version int64, url string, from ...string) wire.MaterialStatement {
	return wire.MaterialStatement{Kind: wire.MaterialURL, Version: version, PlaneURLs: from, NewURL: url}
}

func trusting(version int64, roots string, planes ...string) wire.MaterialStatement {
	return wire.MaterialStatement{Kind: wire.MaterialTrust, Version: version, PlaneURLs: planes, RootsPEM: roots}
}

// statements is a plane that distributes the given statements, by kind.
type statements map[string]*wire.Material

func (h statements) FetchMaterial(_ context.Context, _ Credential, kind string, version int64) (*wire.Material, int64, error) {
	m := h[kind]
	switch {
	case m == nil:
		return nil, 0, nil
	case m.Version != version:
		return nil, m.Version, nil
	}
	return m, 0, nil
}

const (
	urlA = "https://plane.example"
	urlB = "https://b.example"
	urlC = "https://c.example:8443"
)

// movable returns a machine that accepts a statement if one of the given keys signed it.
func movable(t testing.TB, keys ...ssh.Signer) (*Store, *disk) {
	t.Helper()
	d := newDisk()
	s := Open(d)
	if _, err := s.Install(testDoc(), false); err != nil {
		t.Fatal(err)
	}
	setSigners(d, keys...)
	return s, d
}

func setSigners(d *disk, keys ...ssh.Signer) {
	var all artifact.Signers
	for _, k := range keys {
		all = append(all, k.PublicKey())
	}
	f := &inode{data: string(all.Format()), synced: true}
	d.now[SignersFile], d.durable[SignersFile] = f, f
}

func works(context.Context, PlaneConfig, *wire.Material) error { return nil }

func wants(kind string, version int64) map[string]int64 { return map[string]int64{kind: version} }

// The plane replaced its root certificate and later changed its URL. A machine installed after that has the new URL,
// and both the retired and the new root. The statement about the new root is addressed only to the old URL. The
// machine must accept it anyway and drop the retired root. But it must refuse a statement that is addressed to the
// old URL and adds a root.
func TestNewMachineDropsRetiredRoot(t *testing.T) { // R26
	dana, retired, current := signer(t), rootPEM(t, true), rootPEM(t, true)
	s, _ := movable(t, dana)
	installed := PlaneConfig{URL: urlB, RootsPEM: retired + current}
	if p, err := s.verifiedConfigFrom(installed, signed(t, dana, wire.NamespaceMaterial, trusting(2, current, urlA))); err != nil || p.RootsPEM != current {
		t.Errorf("verifiedConfigFrom: got %+v, error %v; want RootsPEM = %v and no error", p, err, current)
	}
	if _, err := s.verifiedConfigFrom(installed, signed(t, dana, wire.NamespaceMaterial, trusting(2, current+rootPEM(t, true), urlA))); err != errOtherPlane {
		t.Errorf("a statement for another URL adds a root: %v", err)
	}
}

func TestSignedStatementsChangePlane(t *testing.T) { // R26, R37
	dana := signer(t)
	s, _ := movable(t, dana)
	roots := rootPEM(t, true)
	c, _ := s.CredentialToPresent()

	plane := statements{wire.MaterialURL: signed(t, dana, wire.NamespaceMaterial, movedTo(2, urlB, urlC, urlA)),
		wire.MaterialTrust: signed(t, dana, wire.NamespaceMaterial, trusting(2, roots, urlA, urlB))}
	for _, kind := range []string{wire.MaterialURL, wire.MaterialTrust} {
		moved, err := s.ApplyWantedStatement(t.Context(), plane, c, wants(kind, 2), works)
		if !moved || err != nil {
			t.Fatalf("ApplyWantedStatement: got kind %v, moved %v, error %v; want moved = true and no error", kind, moved, err)
		}
	}

	p, _ := s.PlaneAndGate()
	if *p != (PlaneConfig{urlB, roots, 2, 2}) || s.Status().StatementVersions[wire.MaterialTrust] != 2 || s.PreviousPlane().URL != urlB || s.PreviousPlane().TrustVersion != 0 {
		t.Fatalf("%+v, before %+v", p, s.PreviousPlane())
	}

	// A version that the machine already has is not fetched again.
	if moved, err := s.ApplyWantedStatement(t.Context(), statements{}, c, map[string]int64{wire.MaterialURL: 2, wire.MaterialTrust: 2}, nil); moved || err != nil {
		t.Fatalf("ApplyWantedStatement: got moved %v, error %v; want moved = false and no error", moved, err)
	}

	// If a newer statement names the URL that is already in use, the machine accepts the statement without testing
	// the URL.
	plane[wire.MaterialURL] = signed(t, dana, wire.NamespaceMaterial, movedTo(3, urlB, urlB))
	if moved, err := s.ApplyWantedStatement(t.Context(), plane, c, wants(wire.MaterialURL, 3), nil); !moved || err != nil {
		t.Fatalf("ApplyWantedStatement: got moved %v, error %v; want moved = true and no error", moved, err)
	}
}

// The machine does not even try a statement that was not signed by one of its signers, is for
// another plane, or has an old version.
func TestInvalidStatementsChangeNothing(t *testing.T) { // R26, R37
	dana, gone := signer(t), signer(t)
	roots := rootPEM(t, true)
	good := movedTo(2, urlB, urlA)
	sign := func(st wire.MaterialStatement) *wire.Material { return signed(t, dana, wire.NamespaceMaterial, st) }
	altered := sign(good)
	altered.Value = strings.Replace(altered.Value, "b.example", "c.example", 1)
	renumbered := sign(good)
	renumbered.Version = 7
	recast := sign(good)

	recast.Kind = wire.MaterialTrust
	for name, m := range map[string]*wire.Material{
		"unknown key":          signed(t, gone, wire.NamespaceMaterial, good),
		"login's namespace":    signed(t, dana, wire.NamespaceLogin, good),
		"artifact's":           signed(t, dana, wire.NamespaceArtifact, good),
		"order's":              signed(t, dana, wire.NamespaceOrder, good),
		"another plane's":      sign(movedTo(2, urlB, urlC)),
		"older":                sign(movedTo(0, urlB, urlA)),
		"first":                {Schema: wire.SchemaMaterial, Kind: wire.MaterialURL, Version: 2},
		"plain http":           sign(movedTo(2, "http://b.example", urlA)),
		"path":                 sign(movedTo(2, urlB+"/x", urlA)),
		"person in it":         sign(movedTo(2, "https://dana@b.example", urlA)),
		"other spelling":       sign(movedTo(2, "https://B.example:443", urlA)),
		"no certificate":       sign(trusting(2, "words", urlA)),
		"torn certificate":     sign(trusting(2, strings.Replace(roots, "M", "A", 3), urlA)),
		"no authority's":       sign(trusting(2, rootPEM(t, false), urlA)),
		"a key beside":         sign(trusting(2, roots+"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n", urlA)),
		"altered":              altered,
		"renumbered":           renumbered,
		"recast":               recast,
		"no signature":         {Schema: wire.SchemaMaterial, Kind: wire.MaterialURL, Version: 2, Value: sign(good).Value},
		"garbage as signature": {Schema: wire.SchemaMaterial, Kind: wire.MaterialURL, Version: 2, Value: sign(good).Value, Signature: "x"},
	} {
		t.Run(name, func(t *testing.T) {
			s, d := movable(t, dana)
			before := d.now[PlaneFile].data
			c, _ := s.CredentialToPresent()
			kind := m.Kind
			moved, err := s.ApplyWantedStatement(t.Context(), statements{kind: m},
				c, wants(kind, max(m.Version, 1)), func(context.Context, PlaneConfig, *wire.Material) error {
					t.Error("it was tried")
					return nil
				})

			if name == "older" { // the plane cannot ask for version 0, so the test calls s.stageAndTestStatement directly
				moved, err = s.stageAndTestStatement(t.Context(), m, works, currentPlane)
			}
			if moved || err == nil || s.Status().StatementRejection == "" || d.now[PlaneFile].data != before || d.now[nextPlaneFile] != nil {
				t.Fatalf("moved %t, error %v, %q, plane.json %s", moved, err, s.Status().StatementRejection, d.now[PlaneFile].data)
			}
		})
	}

	t.Run("limited signer", func(t *testing.T) {
		s, d := movable(t, dana)
		c, _ := s.CredentialToPresent()
		d.now[SignersFile].data = `command="id" ` + d.now[SignersFile].data
		if moved, err := s.ApplyWantedStatement(t.Context(), statements{wire.MaterialURL: sign(good)}, c, wants(wire.MaterialURL, 2), works); moved || err == nil {
			t.Fatalf("ApplyWantedStatement: got moved %v, error %v; want moved = false and an error", moved, err)
		}
	})

	t.Run("removed signer", func(t *testing.T) {
		s, d := movable(t, dana)
		c, _ := s.CredentialToPresent()
		setSigners(d, gone)
		if moved, err := s.ApplyWantedStatement(t.Context(), statements{wire.MaterialURL: sign(good)},
			c, wants(wire.MaterialURL, 2), works); moved || !errors.Is(err, artifact.ErrUntrusted) {
			t.Fatalf("ApplyWantedStatement: got moved %v, error %v; want moved = false and artifact.ErrUntrusted", moved, err)
		}
		setSigners(d)
		if moved, err := s.stageAndTestStatement(t.Context(), sign(good), works, currentPlane); moved || !errors.Is(err, errNoSigners) {
			t.Fatalf("stageAndTestStatement: got moved %v, error %v; want moved = false and errNoSigners", moved, err)
		}
	})

	t.Run("replayed", func(t *testing.T) {
		s, _ := movable(t, dana)
		for _, st := range []wire.MaterialStatement{good, movedTo(3, urlA, urlA, urlB)} {
			if moved, err := s.stageAndTestStatement(t.Context(), sign(st), works, currentPlane); !moved || err != nil {
				t.Fatalf("stageAndTestStatement: got moved %v, error %v; want moved = true and no error", moved, err)
			}
		}
		if moved, err := s.stageAndTestStatement(t.Context(), sign(good), works, currentPlane); moved || !errors.Is(err, errStatementNotNewer) {
			t.Fatalf("stageAndTestStatement: got moved %v, error %v; want moved = false and errStatementNotNewer", moved, err)
		}
	})
}

// If the new URL does not answer, the machine keeps the old one and tries the new one less and less
// often. If the new URL stops working later, the machine gets newer statements from the previous
// plane.
func TestUnreachableNewPlaneIsRolledBack(t *testing.T) { // R26
	dana := signer(t)
	s, d := movable(t, dana)
	c, _ := s.CredentialToPresent()
	before := d.now[PlaneFile].data
	plane := statements{wire.MaterialURL: signed(t, dana, wire.NamespaceMaterial, movedTo(2, urlB, urlA))}
	dead := errors.New("connection refused")

	tried := 0
	for range 100 {
		moved, err := s.ApplyWantedStatement(t.Context(), plane, c, wants(wire.MaterialURL, 2), func(context.Context, PlaneConfig, *wire.Material) error {
			tried++
			return dead
		})
		if moved || err != nil && !errors.Is(err, dead) || d.now[PlaneFile].data != before || d.now[nextPlaneFile] != nil {
			t.Fatalf("ApplyWantedStatement: got moved %v, error %v; want no move and unchanged plane files", moved, err)
		}
	}

	if tried < 4 || tried > 8 {
		t.Fatalf("%d trials in 100 checks", tried)
	}
	if words := s.Status().StatementRejection; !strings.Contains(words, "rolled back") {
		t.Fatalf(`words = %q, want text containing "rolled back"`, words)
	}

	// When the plane no longer asks for a new version, no problem is reported.
	if _, err := s.ApplyWantedStatement(t.Context(), plane, c, nil, works); err != nil || s.Status().StatementRejection != "" {
		t.Fatalf("ApplyWantedStatement: got error %v, %v; want no error and no refusal", err, s.Status())
	}
	if moved, err := s.ApplyWantedStatement(t.Context(), plane, c, wants(wire.MaterialURL, 2), works); !moved || err != nil {
		t.Fatalf("ApplyWantedStatement: got moved %v, error %v; want moved = true and no error", moved, err)
	}

	// The new plane does not answer any more, and the previous one distributes a newer statement.
	plane[wire.MaterialURL] = signed(t, dana, wire.NamespaceMaterial, movedTo(3, urlA, urlA, urlB))
	if s.PreviousPlane().URL != urlA {
		t.Fatalf("previous plane: got %+v, want the first URL", s.PreviousPlane())
	}

	unreachable := func(context.Context, PlaneConfig, *wire.Material) error { return errors.New("unreachable") }
	if moved, err := s.ApplyNewerStatement(t.Context(), plane, unreachable); moved || err == nil { // this must not delay the next try
		t.Fatalf("moved %t, %v", moved, err)
	}

	if moved, err := s.ApplyNewerStatement(t.Context(), plane, works); !moved || err != nil {
		t.Fatalf("ApplyNewerStatement: got moved %v, error %v; want moved = true and no error", moved, err)
	}
	if p, _ := s.PlaneAndGate(); *p != (PlaneConfig{urlA, "system", 3, 0}) {
		t.Fatalf("PlaneAndGate: got %+v, want the first URL with system roots at version 3", p)
	}
	if moved, err := s.ApplyNewerStatement(t.Context(), plane, works); moved || err != nil {
		t.Fatalf("ApplyNewerStatement: got moved %v, error %v; want moved = false and no error", moved, err)
	}
}

// A machine that trusts the system's roots stops presenting its bearer token to the previous plane after
// previousPlaneTrustWindow, even if agentd restarts. There is no such limit if the machine trusts only the plane's own roots,
// and they have not changed.
func TestTrustInPreviousPlaneEndsWithSystemRoots(t *testing.T) { // R26
	dana := signer(t)
	roots := rootPEM(t, true)
	synctest.Test(t, func(t *testing.T) {
		for _, own := range []bool{false, true} {
			s, d := movable(t, dana)
			if own {
				if _, err := s.stageAndTestStatement(t.Context(), signed(t, dana, wire.NamespaceMaterial, trusting(2, roots, urlA)), works, currentPlane); err != nil {
					t.Fatal(err)
				}
			}

			if moved, err := s.stageAndTestStatement(t.Context(), signed(t, dana, wire.NamespaceMaterial, movedTo(2, urlB, urlA)), works, currentPlane); !moved || err != nil {
				t.Fatalf("stageAndTestStatement: got moved %v, error %v; want moved = true and no error", moved, err)
			}

			time.Sleep(30*24*time.Hour - time.Minute)
			if !s.TrustsPreviousPlane() || !Open(d).TrustsPreviousPlane() {
				t.Errorf("own roots %v: the previous plane is not asked", own)
			}

			time.Sleep(time.Hour)
			if s.TrustsPreviousPlane() != own || Open(d).TrustsPreviousPlane() != own {
				t.Errorf("own roots %v: the previous plane is asked after %v: %v", own, previousPlaneTrustWindow, !own)
			}
		}
	})
}

// A person may have replaced a root because its key leaked, and anyone with that key can pose as the previous plane.
// The machine therefore stops presenting its bearer token there after previousPlaneTrustWindow.
func TestTrustInReplacedRootEnds(t *testing.T) { // R26
	dana := signer(t)
	roots := []string{rootPEM(t, true), rootPEM(t, true)}
	synctest.Test(t, func(t *testing.T) {
		s, d := movable(t, dana)
		for i, root := range roots {
			if moved, err := s.stageAndTestStatement(t.Context(), signed(t, dana, wire.NamespaceMaterial, trusting(int64(2+i), root, urlA)), works, currentPlane); !moved || err != nil {
				t.Fatalf("stageAndTestStatement: got moved %v, error %v; want moved = true and no error", moved, err)
			}
		}

		time.Sleep(30*24*time.Hour - time.Minute)
		if !s.TrustsPreviousPlane() {
			t.Error("the machine cannot learn that the rotation was aborted")
		}

		time.Sleep(time.Hour)
		if s.TrustsPreviousPlane() || Open(d).TrustsPreviousPlane() {
			t.Error("a server with a certificate of the replaced root still gets the bearer token")
		}
	})
}

// TestPlaneOnDiskAlwaysWorked gives a machine random statements, valid and invalid ones. Meanwhile,
// URLs stop working, the disk fills up, and the process crashes at any disk operation. In every
// state that a power cut can leave, plane.json must be complete. It must contain the installed
// configuration, or one from a signed statement that worked when it was tried.
func TestPlaneOnDiskAlwaysWorked(t *testing.T) { // R21, R26
	dana, mallory := signer(t), signer(t)
	roots := []string{"system", rootPEM(t, true), rootPEM(t, true)}
	urls := []string{urlA, urlB, urlC}

	rapid.Check(t, func(r *rapid.T) {
		s, d := movable(t, dana)
		// answered contains the installed configuration, and each configuration that worked when the machine tested
		// it.
		answered := map[[2]string]bool{}
		p, _ := s.PlaneAndGate()
		answered[[2]string{p.URL, p.RootsPEM}] = true

		rightful := map[string]bool{} // the statements that the machine is allowed to try
		said := map[string]map[int64]string{wire.MaterialURL: {}, wire.MaterialTrust: {}}
		alive := map[string]bool{urlA: true, urlB: true, urlC: true}
		vouch := map[string]bool{roots[0]: true, roots[1]: true, roots[2]: true}
		version := int64(1)
		plane := statements{}
		loaded := *p

		check := func() {
			for i, m := range d.images() {
				f := m[PlaneFile]
				if f == nil {
					r.Fatalf("image %d has no plane.json", i)
				}

				img := &disk{now: m}
				got, err := (&Store{fs: img}).readPlaneFile(PlaneFile)
				if err != nil || !answered[[2]string{got.URL, got.RootsPEM}] ||
					got.URLVersion > 0 && said[wire.MaterialURL][got.URLVersion] != got.URL ||
					got.TrustVersion > 0 && said[wire.MaterialTrust][got.TrustVersion] != got.RootsPEM {
					r.Fatalf("image %d: %s: %v", i, f.data, err)
				}

				if got.URLVersion < loaded.URLVersion || got.TrustVersion < loaded.TrustVersion {
					r.Fatalf("image %d went back from %+v to %+v", i, loaded, got)
				}
			}
		}

		try := func(_ context.Context, next PlaneConfig, m *wire.Material) error {
			if !rightful[m.Value] {
				r.Fatalf("%s was tried", m.Value)
			}
			check()
			if !alive[next.URL] || !vouch[next.RootsPEM] {
				return errors.New("nobody answers")
			}
			answered[[2]string{next.URL, next.RootsPEM}] = true
			return nil
		}

		run := func(f func() error) {
			defer func() {
				if e := recover(); e != nil {
					if _, ok := e.(crashed); !ok {
						panic(e)
					}

					images := d.images()
					m := images[rapid.IntRange(0, len(images)-1).Draw(r, "image")]
					full := d.full
					d = newDisk()
					d.full = full
					for k, v := range m {
						d.now[k], d.durable[k] = v, v
					}

					s = Open(d)
				}

				d.crashIn = 0
				check()
				if now, _ := s.PlaneAndGate(); now == nil {
					r.Fatal("the machine knows no plane")
				} else {
					loaded = *now
				}
			}()

			f() // ignore a failure, because the next call must repair it
		}

		r.Repeat(map[string]func(*rapid.T){
			"statement": func(r *rapid.T) {
				version++
				kind := rapid.SampledFrom(signedKinds).Draw(r, "kind")
				st := movedTo(version, rapid.SampledFrom(urls).Draw(r, "to"), urls...)
				if kind == wire.MaterialTrust {
					st = trusting(version, rapid.SampledFrom(roots[1:]).Draw(r, "roots"), urls...)
				}

				by, namespace := dana, wire.NamespaceMaterial
				switch rapid.IntRange(0, 5).Draw(r, "whose") {
				case 0:
					by = mallory
				case 1:
					namespace = wire.NamespaceLogin
				case 2:
					st.PlaneURLs = []string{"https://other.example"}
				default:
				}

				m := signed(t, by, namespace, st)
				if by == dana && namespace == wire.NamespaceMaterial {
					// A statement for another plane must never lead to a test of its URL or roots. The machine may
					// accept such a statement only if it already uses that URL or those roots, which needs no test.
					rightful[m.Value] = len(st.PlaneURLs) > 1
					said[kind][version] = st.URLOrRoots()
				}

				if old := plane[kind]; old == nil || rapid.Bool().Draw(r, "hands out") {
					plane[kind] = m
				}
			},
			"advance": func(r *rapid.T) {
				d.crashIn = rapid.IntRange(0, 40).Draw(r, "crash")
				want := map[string]int64{}
				for k, m := range plane {
					want[k] = m.Version
				}
				c, _ := s.CredentialToPresent()
				run(func() error { _, err := s.ApplyWantedStatement(context.Background(), plane, c, want, try); return err })
			},
			"seek": func(r *rapid.T) {
				d.crashIn = rapid.IntRange(0, 40).Draw(r, "crash")
				run(func() error { _, err := s.ApplyNewerStatement(context.Background(), plane, try); return err })
			},
			"place": func(r *rapid.T) {
				u := rapid.SampledFrom(urls).Draw(r, "place")
				alive[u] = !alive[u]
				v := rapid.SampledFrom(roots).Draw(r, "vouches")
				vouch[v] = !vouch[v]
			},
			"disk": func(*rapid.T) { d.full = !d.full },
			"restart": func(*rapid.T) {
				run(func() error { s = Open(d); return nil })
			},
		})
	})
}

func FuzzApply(f *testing.F) {
	dana := signer(f)
	s, _ := movable(f, dana)
	p, _ := s.PlaneAndGate()
	good := signed(f, dana, wire.NamespaceMaterial, movedTo(2, urlB, urlA))
	f.Add(good.Value, good.Signature, good.Kind, good.Version)
	f.Add("{}", "", "trust", int64(1))

	f.Fuzz(func(t *testing.T, value, signature, kind string, version int64) {
		m := &wire.Material{Kind: kind, Version: version, Value: value, Signature: signature}
		next, err := s.verifiedConfigFrom(*p, m)
		if err == nil && (value != good.Value || next != (PlaneConfig{urlB, "system", 2, 0})) {
			t.Errorf("%q was accepted and led to %+v", value, next)
		}
		if _, e := wire.ParseStatement([]byte(value)); e == nil && !json.Valid([]byte(value)) {
			t.Errorf("%q was parsed", value)
		}
	})
}

func TestTrialUsesOtherCredentialsUnlessPresentedOneWorks(t *testing.T) { // R26
	_, s, _ := rotatedOnce(t)
	want := func(when string, generations ...int64) {
		t.Helper()
		var got []int64
		for _, c := range s.CredentialsToTry() {
			got = append(got, c.Generation)
		}
		if !slices.Equal(got, generations) {
			t.Errorf("%s: generations %v, want %v", when, got, generations)
		}
	}

	c, _ := s.CredentialToPresent()
	s.MarkAccepted(c, time.Now())
	want("after an accepted check", c.Generation)
	s.MarkRefused(c, wire.CodeUnauthorized)
	want("after a refusal", c.Generation-1, c.Generation)
	s.MarkCertificateAccepted(c.MachineID, c.Generation, "key", time.Now())
	want("after a check with a certificate", c.Generation-1, c.Generation)
}
