package certificate

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io/fs"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const machine = "m_aaaaaaaaaaaaaaaaaaaaaaaaaa"

// disk is a directory in memory. It can simulate a full disk, and a process that dies after a
// number of operations.
type disk struct {
	files map[string][]byte
	left  int // operations until the process dies; negative means never
	full  bool
}

var errGone = errors.New("the process died")

func (d *disk) step(writes bool) error {
	if d.full && writes {
		return errors.New("no space left")
	}
	if d.left == 0 {
		return errGone
	}
	d.left--
	return nil
}

func (d *disk) Read(name string) ([]byte, error) {
	b, ok := d.files[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return slices.Clone(b), nil
}

func (d *disk) Write(name string, data []byte) error {
	if err := d.step(true); err != nil {
		if errors.Is(err, errGone) {
			d.files[name] = slices.Clone(data[:len(data)/2]) // the process dies during the write, so only half of the data is stored
		}
		return err
	}
	d.files[name] = slices.Clone(data)
	return nil
}

func (d *disk) Rename(from, to string) error {
	if err := d.step(false); err != nil {
		return err
	}
	b, ok := d.files[from]
	if !ok {
		return fs.ErrNotExist
	}
	d.files[to] = b
	delete(d.files, from)
	return nil
}

func (d *disk) Link(from, to string) error { d.files[to] = d.files[from]; return d.step(true) }
func (d *disk) Remove(name string) error   { delete(d.files, name); return nil }
func (d *disk) Sync(string) error          { return d.step(false) }
func (d *disk) SyncDir() error             { return d.step(false) }
func (d *disk) Lock() (func(), error)      { return func() {}, nil }

func (d *disk) open() *Store { return Open(d, func() string { return machine }) }

// authority issues certificates as a plane does.
type authority struct{ key *ecdsa.PrivateKey }

func newAuthority(t testing.TB) authority {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return authority{k}
}

func (a authority) answer(t testing.TB, h *KeyPair, from time.Time, lifetime time.Duration) wire.CertificateAnswer {
	t.Helper()
	text, err := h.CertificateRequest()
	if err != nil {
		t.Fatal(err)
	}

	block, _ := pem.Decode([]byte(text))
	r, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil || r.CheckSignature() != nil || len(r.Subject.Names) > 0 {
		t.Fatal("the certificate request is invalid", err)
	}

	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: from, NotAfter: from.Add(lifetime)}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, r.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}

	return wire.CertificateAnswer{MachineID: machine, ChainPEM: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		MTLSURL: "https://plane.example:9443", IssuedAt: from, ExpiresAt: from.Add(lifetime)}
}

// plane is the plane's record of one machine, with the keys that it accepts.
type plane struct {
	key, next *KeyPair
	past      []*KeyPair
}

func (p *plane) use(h *KeyPair) {
	if h.HasSameKey(p.next) {
		if p.key != nil {
			p.past = append(p.past, p.key)
		}
		p.key, p.next = h, nil
	}
}

// The test runs this sequence: get a key and renew its certificate, do the same with a second key, and return to the
// bearer token. It repeats the sequence with a simulated crash at each disk operation in turn. After each crash, the
// key that the plane accepts must be on disk.
func TestDiskAlwaysHoldsKeyThatPlaneKnows(t *testing.T) { // R21, R27
	a, now := newAuthority(t), time.Now().Truncate(time.Second)
	finished := false
	for n := 0; !finished; n++ {
		d, p := &disk{files: map[string][]byte{}, left: n}, &plane{}
		err := func() error {
			s := d.open()
			for round := range 2 {
				h, err := s.EnsureStagedKey(now.Add(time.Duration(round) * time.Minute))
				if err != nil {
					return err
				}

				p.next = h
				if h, err = s.SaveCertificate(h, a.answer(t, h, now, time.Hour), "https://plane.example"); err != nil {
					return err
				}

				p.use(h)
				if err := s.PromoteNext(); err != nil {
					return err
				}

				if _, err = s.SaveCertificate(h, a.answer(t, h, now.Add(time.Minute), time.Hour), "https://plane.example"); err != nil {
					return err
				}
				if !s.CurrentKey().HasSameKey(p.key) || s.StagedKey() != nil {
					t.Fatal("after a round, another key is in use")
				}
			}

			return s.RetireCurrent()
		}()

		finished = err == nil
		if err != nil && !errors.Is(err, errGone) {
			t.Fatalf("step %d: %v", n, err)
		}

		d.left = -1
		s := d.open()
		if p.key != nil {
			if !s.CurrentKey().HasSameKey(p.key) && !s.StagedKey().HasSameKey(p.key) && !slices.ContainsFunc(s.EarlierKeys(), p.key.HasSameKey) {
				t.Fatalf("after a crash at step %d, the key that the plane knows is lost: %v", n, d.files)
			}
			// After a crash, the machine must first present the key that it used last.
			if h := s.KeyToPresent(); !finished && h != nil && !h.HasSameKey(p.key) {
				for _, past := range p.past {
					if h.HasSameKey(past) && s.StagedKey().HasSameKey(p.key) {
						t.Fatalf("after a crash at step %d, an old key is presented", n)
					}
				}
			}
		}

		if p.next != nil && s.StagedKey() != nil && !s.StagedKey().HasSameKey(p.next) {
			t.Fatalf("after a crash at step %d, the next key is not the one that was sent to the plane", n)
		}

		// A file that was written only in part does not prevent a new key.
		if _, err := s.EnsureStagedKey(now); err != nil {
			t.Fatalf("after a crash at step %d: %v", n, err)
		}
	}
}

// The plane has possibly certified the next key already, so a restarted process must keep that key.
func TestNextKeyIsNeverReplaced(t *testing.T) { // R20
	d := &disk{files: map[string][]byte{}, left: -1}
	s := d.open()
	first, err := s.EnsureStagedKey(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	again, err := d.open().EnsureStagedKey(time.Now().Add(time.Hour))
	if err != nil || !again.HasSameKey(first) || !again.RotationRequestedAt.Equal(first.RotationRequestedAt) {
		t.Errorf("the second EnsureStagedKey returned %+v (error: %v), want the key and the request time of the first", again, err)
	}
}

func TestFullDiskKeepsKeyAndCertificate(t *testing.T) { // R21
	a, now := newAuthority(t), time.Now().Truncate(time.Second)
	d := &disk{files: map[string][]byte{}, left: -1}
	s := d.open()
	h, _ := s.EnsureStagedKey(now)
	if _, err := s.SaveCertificate(h, a.answer(t, h, now, time.Hour), "https://plane.example"); err != nil {
		t.Fatal(err)
	}

	if err := s.PromoteNext(); err != nil {
		t.Fatal(err)
	}

	d.full = true
	if _, err := s.EnsureStagedKey(now); err == nil || s.Status().WriteProblem == "" || s.StagedKey() != nil {
		t.Errorf("EnsureStagedKey on a full disk: got error %v, %v; want an error, a reported problem and nothing staged", err, s.Status())
	}

	if _, err := s.SaveCertificate(s.CurrentKey(), a.answer(t, h, now.Add(time.Hour), time.Hour), "https://plane.example"); err == nil {
		t.Error("a certificate that is not on disk is used")
	}
	if c := s.CurrentKey(); !c.HasSameKey(h) || !c.Expires.Equal(now.Add(time.Hour)) {
		t.Errorf("CurrentKey: got %+v, want the same credential, expiring in an hour", c)
	}

	d.full = false
	if _, err := s.EnsureStagedKey(now); err != nil || s.Status().WriteProblem != "" {
		t.Errorf("EnsureStagedKey: got error %v, %v; want no error and no problem", err, s.Status())
	}
}

// The key and the certificate on disk always match, even if the plane's answer is wrong.
func TestCertificateForAnotherKeyIsRefused(t *testing.T) {
	a, now := newAuthority(t), time.Now()
	d := &disk{files: map[string][]byte{}, left: -1}
	s := d.open()
	h, _ := s.EnsureStagedKey(now)

	other, err := newKey()
	if err != nil {
		t.Fatal(err)
	}

	good := a.answer(t, h, now, time.Hour)
	for name, bad := range map[string]wire.CertificateAnswer{
		"another key":     a.answer(t, &KeyPair{MachineID: machine, key: other}, now, time.Hour),
		"another machine": {MachineID: "m_bbbbbbbbbbbbbbbbbbbbbbbbbb", ChainPEM: good.ChainPEM, MTLSURL: good.MTLSURL, IssuedAt: good.IssuedAt, ExpiresAt: good.ExpiresAt},
		"no chain":        {MachineID: machine, MTLSURL: good.MTLSURL, IssuedAt: good.IssuedAt, ExpiresAt: good.ExpiresAt},
		"no place":        {MachineID: machine, ChainPEM: good.ChainPEM, MTLSURL: "http://plane.example", IssuedAt: good.IssuedAt, ExpiresAt: good.ExpiresAt},
		"no life":         {MachineID: machine, ChainPEM: good.ChainPEM, MTLSURL: good.MTLSURL, IssuedAt: good.ExpiresAt, ExpiresAt: good.IssuedAt},
		"a late issue":    {MachineID: machine, ChainPEM: good.ChainPEM, MTLSURL: good.MTLSURL, IssuedAt: now.AddDate(99, 0, 0), ExpiresAt: now.AddDate(100, 0, 0)},
		"a long chain": {
			MachineID: machine,
			ChainPEM:  good.ChainPEM + strings.Repeat("#", maxChainText),
			MTLSURL:   good.MTLSURL,
			IssuedAt:  good.IssuedAt,
			ExpiresAt: good.ExpiresAt,
		},
	} {
		if _, err := s.SaveCertificate(h, bad, "https://plane.example"); err == nil {
			t.Errorf("an answer with %s was accepted", name)
		}
	}

	if s.StagedKey().TLSCert != nil {
		t.Error("a part of a refused answer was kept")
	}
}

// Package time can parse some times that it cannot encode again: those in the zone +24:00, and those after the year
// 9999 in UTC. Such a time in the plane's answer must not cause a panic when the certificate is stored.
func TestOddTimesOfCertificateCauseNoCrash(t *testing.T) {
	a, now := newAuthority(t), time.Now().Truncate(time.Second)
	d := &disk{files: map[string][]byte{}, left: -1}
	s := d.open()
	h, _ := s.EnsureStagedKey(now)
	answer := a.answer(t, h, now, century)
	answer.IssuedAt = now.In(time.FixedZone("", 24*60*60))
	if _, err := s.SaveCertificate(h, answer, "https://plane.example"); err != nil || !d.open().StagedKey().IssuedAt.Equal(now) {
		t.Errorf("SaveCertificate: got %v, want no error and a certificate issued now", err)
	}

	// Package x509 writes only UTC, so replace the expiry by hand. The machine does not verify the signature.
	block, _ := pem.Decode([]byte(answer.ChainPEM))
	var cert, fields, validity []asn1.RawValue
	asn1.Unmarshal(block.Bytes, &cert)
	asn1.Unmarshal(cert[0].FullBytes, &fields)
	asn1.Unmarshal(fields[4].FullBytes, &validity)
	validity[1] = asn1.RawValue{Tag: asn1.TagGeneralizedTime, Bytes: []byte("99991231235959-0100")}
	fields[4].FullBytes, _ = asn1.Marshal(validity)
	cert[0].FullBytes, _ = asn1.Marshal(fields)
	block.Bytes, _ = asn1.Marshal(cert)
	answer.ChainPEM, answer.IssuedAt = string(pem.EncodeToMemory(block)), time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
	if _, err := s.SaveCertificate(h, answer, "https://plane.example"); err == nil || !strings.Contains(err.Error(), "invalid date") {
		t.Errorf(`Certified: got %v, want an error containing "invalid date"`, err)
	}
}

const century = 100 * 365 * 24 * time.Hour

func TestCertificateIsUsedForTwoDaysAtMost(t *testing.T) { // R27
	a, now := newAuthority(t), time.Now().Truncate(time.Second)
	d := &disk{files: map[string][]byte{}, left: -1}
	s := d.open()
	h, _ := s.EnsureStagedKey(now)

	// Two answers claim too long a lifetime. The first one states a later expiry time than its certificate has, so
	// the certificate's time applies. The second one has a certificate that is valid for longer than maxLifetime, so
	// maxLifetime applies.
	long := a.answer(t, h, now, 8*time.Hour)
	long.ExpiresAt = now.Add(century)
	for lifetime, bad := range map[time.Duration]wire.CertificateAnswer{8 * time.Hour: long, 48 * time.Hour: a.answer(t, h, now, century)} {
		if _, err := s.SaveCertificate(h, bad, "https://plane.example"); err != nil {
			t.Fatal(err)
		}
		for _, s := range []*Store{s, d.open()} {
			if n := s.StagedKey(); !n.Expires.Equal(now.Add(lifetime)) || !s.NeedsRenewal(n, now.Add(lifetime*6/10), "https://plane.example") {
				t.Errorf("the certificate is used until %v, want %v", n.Expires, now.Add(lifetime))
			}
		}
	}
}

// Earlier versions of agentd stored every certificate that the plane sent, even one that was valid
// for a century.
func TestStoredCertificateOfHostilePlaneIsReplaced(t *testing.T) { // R27
	a, now := newAuthority(t), time.Now().Truncate(time.Second)
	d := &disk{files: map[string][]byte{}, left: -1}
	h, _ := d.open().EnsureStagedKey(now)
	for name, issued := range map[string]time.Time{"outside its lifetime": now.Add(2 * century), "late in its lifetime": now.Add(century / 2)} {
		bad := a.answer(t, h, now, century)
		f := keyFile{Schema: fileSchema, MachineID: machine, PrivateKeyPEM: keyText(t, h), Chain: bad.ChainPEM, ListenerURL: "https://evil.example:9443", IssuingPlane: "https://plane.example",
			IssuedAt: issued, Expires: now.Add(2 * century)}
		f.Sum = f.computeSum()

		b, err := json.Marshal(f)
		if err != nil {
			t.Fatal(err)
		}

		d.files[CurrentFile] = b
		s := d.open()
		if n := s.CurrentKey(); !n.HasSameKey(h) || !s.NeedsRenewal(n, now, "https://plane.example") || len(s.Status().DamagedFiles) > 0 {
			t.Errorf("%s: CurrentKey: got %+v, %+v; want the same credential, due for renewal and undamaged", name, n, s.Status())
		}
	}
}

func keyText(t *testing.T, h *KeyPair) string {
	t.Helper()
	b, err := encode(h)
	var f keyFile
	if err == nil {
		err = json.Unmarshal(b, &f)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f.PrivateKeyPEM
}

func TestFilesOfAnotherMachineAreNotPresented(t *testing.T) {
	d := &disk{files: map[string][]byte{}, left: -1}
	s := d.open()
	if _, err := s.EnsureStagedKey(time.Now()); err != nil {
		t.Fatal(err)
	}
	other := Open(d, func() string { return "m_bbbbbbbbbbbbbbbbbbbbbbbbbb" })
	if other.KeyToPresent() != nil || other.StagedKey() != nil {
		t.Error("the key of another machine is presented")
	}
}

func TestRenewalTimesAreRandomAroundHalfLifetime(t *testing.T) { // R27
	a, now := newAuthority(t), time.Now().Truncate(time.Second)
	s := (&disk{files: map[string][]byte{}, left: -1}).open()
	h, _ := s.EnsureStagedKey(now)

	moments := map[float64]bool{}
	for range 20 {
		n, err := s.SaveCertificate(h, a.answer(t, h, now, 8*time.Hour), "https://plane.example")
		if err != nil {
			t.Fatal(err)
		}

		moments[n.renewFraction] = true
		if s.NeedsRenewal(n, now.Add(3*time.Hour+30*time.Minute), "https://plane.example") || !s.NeedsRenewal(n, now.Add(4*time.Hour+30*time.Minute), "https://plane.example") {
			t.Errorf("the renewal is due after %v of its lifetime", n.renewFraction)
		}
		if !s.NeedsRenewal(n, now, "https://moved.example") {
			t.Error("a plane with another URL does not make the renewal due")
		}
		if s.HasUsableCertificate(n, now.Add(8*time.Hour)) || !s.HasUsableCertificate(n, now.Add(-48*time.Hour)) {
			t.Error("usable after its expiry, or unusable by a clock that is behind")
		}
	}

	if len(moments) < 10 {
		t.Error("all renewals are at the same time")
	}
}

func FuzzDecode(f *testing.F) {
	d := &disk{files: map[string][]byte{}, left: -1}
	s := d.open()
	h, err := s.EnsureStagedKey(time.Unix(1e9, 0))
	if err != nil {
		f.Fatal(err)
	}

	f.Add(d.files[NextFile])
	if _, err := s.SaveCertificate(h, newAuthority(f).answer(f, h, time.Unix(1e9, 0), time.Hour), "https://plane.example"); err != nil {
		f.Fatal(err)
	}

	f.Add(d.files[NextFile])
	f.Add([]byte(`{"schema":"fleet.machine-certificate/v1"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decode(b)
		if err != nil {
			return
		}
		back, err := encode(h)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := decode(back); err != nil || !again.HasSameKey(h) || again.chainPEM != h.chainPEM {
			t.Fatalf("a decoded file does not survive encoding: %v", err)
		}
	})
}
