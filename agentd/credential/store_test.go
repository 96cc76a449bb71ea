package credential

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// disk is a simulated directory. It can simulate a full disk and a crash. After a crash, files that were not synced
// are incomplete, and only a prefix of the directory changes since the last SyncDir remains.
type disk struct {
	now     map[string]*inode
	durable map[string]*inode
	ops     []func(map[string]*inode) // directory changes since the last SyncDir
	full    bool
	unread  error // if set, every read fails with this error
	crashIn int   // operations until the crash; 0 means no crash
}

type inode struct {
	data   string
	synced bool
}

type crashed struct{}

func newDisk() *disk { return &disk{now: map[string]*inode{}, durable: map[string]*inode{}} }

// step must be called before each disk operation. It simulates a crash when the countdown in
// crashIn reaches 0.
func (d *disk) step() {
	if d.crashIn > 0 {
		if d.crashIn--; d.crashIn == 0 {
			panic(crashed{})
		}
	}
}

func (d *disk) change(op func(map[string]*inode)) {
	op(d.now)
	d.ops = append(d.ops, op)
}

var errFull = errors.New("no space left on device")

func (d *disk) Read(name string) ([]byte, error) {
	f := d.now[name]
	if d.unread != nil {
		return nil, d.unread
	}
	if f == nil {
		return nil, fs.ErrNotExist
	}
	return []byte(f.data), nil
}

func (d *disk) Write(name string, data []byte) error {
	d.step()
	f := &inode{}
	d.change(func(m map[string]*inode) { m[name] = f })
	if d.full {
		f.data = string(data[:len(data)/3])
		return errFull
	}
	d.step()
	f.data = string(data)
	return nil
}

func (d *disk) Sync(name string) error {
	d.step()
	d.now[name].synced = true
	return nil
}

func (d *disk) Rename(from, to string) error {
	d.step()
	f := d.now[from]
	if f == nil {
		return fs.ErrNotExist
	}
	if d.now[to] == f {
		return nil // POSIX: renaming a file to another link of the same file does nothing
	}
	d.change(func(m map[string]*inode) { m[to] = m[from]; delete(m, from) })
	return nil
}

func (d *disk) Link(from, to string) error {
	d.step()
	if d.now[to] != nil {
		return fs.ErrExist
	}
	d.change(func(m map[string]*inode) { m[to] = m[from] })
	return nil
}

func (d *disk) Remove(name string) error {
	d.step()
	d.change(func(m map[string]*inode) { delete(m, name) })
	return nil
}

func (d *disk) SyncDir() error {
	d.step()
	d.ops = nil
	d.durable = map[string]*inode{}
	maps.Copy(d.durable, d.now)
	return nil
}

func (d *disk) Lock() (func(), error) { return func() {}, nil }

// images returns every state of the disk that a power cut can leave now: one for each prefix of the
// directory changes, with incomplete content in files that were not synced.
func (d *disk) images() []map[string]*inode {
	var out []map[string]*inode
	for n := range len(d.ops) + 1 {
		m := map[string]*inode{}
		maps.Copy(m, d.durable)

		for _, op := range d.ops[:n] {
			op(m)
		}

		for k, v := range m {
			if v == nil {
				delete(m, k)
			} else if !v.synced {
				m[k] = &inode{data: v.data[:len(v.data)/2], synced: true}
			}
		}
		out = append(out, m)
	}

	return out
}

// server simulates the plane's record of one machine.
type server struct {
	gen     int64
	current secret.Digest
	next    secret.Digest
	old     []secret.Digest
	backup  *server
	lose    bool // while true, the plane's answers are lost
}

func (p *server) generation(d secret.Digest) int64 {
	switch {
	case d == p.current:
		return p.gen
	case !p.next.IsZero() && d == p.next:
		return p.gen + 1
	}
	return 0
}

func (p *server) use(d secret.Digest) (code string) {
	switch p.generation(d) {
	case 0:
		if slices.Contains(p.old, d) {
			return wire.CodeBehind
		}
		return wire.CodeUnauthorized
	case p.gen + 1:
		b := *p
		b.old = append([]secret.Digest(nil), p.old...)
		b.backup = nil
		p.backup = &b
		p.old = append(p.old, p.current)
		p.current, p.next, p.gen = p.next, secret.Digest{}, p.gen+1
	}

	return ""
}

type refusal string

func (r refusal) Error() string            { return string(r) }
func (r refusal) IsCredentialBehind() bool { return r == wire.CodeBehind }

func (p *server) RegisterNextSecret(_ context.Context, c Credential, req wire.RotateRequest) error {
	if code := p.use(c.Secret.Digest()); code != "" {
		return refusal(code)
	}
	if req.NewGeneration != p.gen+1 {
		return errors.New("bad request")
	}
	p.next, _ = secret.ParseDigest(req.NewSecretDigest)
	if p.lose {
		return errors.New("connection reset")
	}
	return nil
}

// accepts reports whether m, a state of the disk, contains a complete credential that the plane
// accepts.
func (p *server) accepts(m map[string]*inode) bool {
	for _, name := range fileNames {
		if f := m[name]; f != nil {
			if c, err := decode([]byte(f.data)); err == nil && p.generation(c.Secret.Digest()) > 0 {
				return true
			}
		}
	}
	return false
}

func testDoc() *wire.Credential {
	return &wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 1, Secret: secret.New("fm_").Reveal(),
		Plane: wire.PlaneEndpoint{URL: "https://plane.example", RootsPEM: "system"}}
}

func TestDiskAlwaysHoldsAcceptedCredential(t *testing.T) { // R20, R21
	rapid.Check(t, func(r *rapid.T) {
		d := newDisk()
		doc := testDoc()
		s := Open(d)
		if _, err := s.Install(doc, false); err != nil {
			r.Fatal(err)
		}

		p := &server{gen: 1, current: secret.FromString(doc.Secret).Digest()}
		now := time.Now()

		// crashable runs f. If the disk crashes during f, the disk restarts in one of the states
		// that the crash can leave.
		crashable := func(f func()) {
			defer func() {
				d.crashIn = 0
				if x := recover(); x != nil {
					if _, ok := x.(crashed); !ok {
						panic(x)
					}

					images := d.images()
					m := images[rapid.IntRange(0, len(images)-1).Draw(r, "survives")]
					full := d.full
					d = newDisk()
					d.full = full
					for k, v := range m {
						d.now[k], d.durable[k] = v, v
					}

					s = Open(d)
				}
			}()

			f()
		}

		check := func() {
			c, ok := s.CredentialToPresent()
			if !ok {
				r.Fatal("nothing to present")
			}

			now = now.Add(30 * time.Second)
			code := p.use(c.Secret.Digest())
			if p.lose {
				return
			}

			if code == "" {
				s.MarkAccepted(c, now)
			} else {
				s.MarkRefused(c, code)
			}
		}

		// Each rotation request gets its own timestamp.
		asked := time.Unix(0, 0)
		advance := func(rotate bool) {
			if !rotate {
				s.AdvanceRotation(context.Background(), p, nil)
				return
			}
			if c, ok := s.CredentialToPresent(); ok && c.RotationRequestedAt.Equal(asked) {
				asked = asked.Add(time.Second)
			}
			s.AdvanceRotation(context.Background(), p, &asked)
		}

		r.Repeat(map[string]func(*rapid.T){
			"check":   func(*rapid.T) { check() },
			"advance": func(r *rapid.T) { rotate := rapid.Bool().Draw(r, "rotate"); crashable(func() { advance(rotate) }) },
			"advance and crash": func(r *rapid.T) {
				d.crashIn = rapid.IntRange(1, 30).Draw(r, "crash")
				crashable(func() { advance(true) })
			},
			"power cut":    func(*rapid.T) { crashable(func() { panic(crashed{}) }) },
			"restart":      func(*rapid.T) { s = Open(d) },
			"reload":       func(*rapid.T) { s.Reload() },
			"answers lost": func(*rapid.T) { p.lose = !p.lose },
			"disk full":    func(*rapid.T) { d.full = !d.full },
			"plane restored from a backup": func(r *rapid.T) {
				// The backup is one generation old.
				if p.backup != nil && p.backup.gen == p.gen-1 {
					b := *p.backup
					b.lose = p.lose
					if rapid.Bool().Draw(r, "before the rotation") {
						b.next = secret.Digest{}
					}
					p = &b
				}
			},
			"plane restored from an older backup": func(r *rapid.T) {
				// The backup contains the credential in credential.lasting, which the plane had accepted for a day.
				var lasting *Credential
				for _, m := range d.images() {
					f := m[LastingFile]
					if f == nil {
						return
					}
					c, err := decode([]byte(f.data))
					if err != nil || lasting != nil && !c.equal(lasting) {
						return
					}
					lasting = c
				}

				if s.acceptance.isAcceptedForDay() && s.acceptance.CredentialGeneration > lasting.Generation {
					return // credential.lasting is out of date until the next call of AdvanceRotation
				}
				p = &server{gen: lasting.Generation, current: lasting.Secret.Digest(), lose: p.lose}
			},
			"a day passes": func(r *rapid.T) {
				check()
				now = now.Add(lastingAge)
				check()
				d.crashIn = rapid.IntRange(0, 20).Draw(r, "crash")
				crashable(func() { advance(false) })
			},
			"a whole rotation": func(*rapid.T) {
				for i := range 6 {
					check()
					advance(i == 0)
				}
			},
			"install again": func(r *rapid.T) {
				if d.full {
					return
				}
				d.crashIn = rapid.IntRange(0, 20).Draw(r, "crash")
				crashable(func() { s.Install(doc, false) })
			},
			"": func(r *rapid.T) {
				for i, m := range d.images() {
					if !p.accepts(m) {
						r.Fatalf("after a power cut now (image %d) no credential would be accepted: %v", i, m)
					}
				}
			},
		})

		// When the network and the disk work again, the machine recovers by itself and rotates.
		p.lose, d.full = false, false
		s = Open(d)
		for i := range 24 {
			if i == 12 {
				now = now.Add(lastingAge)
			}
			check()
			advance(false)
		}

		if st := s.Status(); st.State != wire.CredentialOK || st.WriteProblem != "" {
			r.Fatalf("%+v", st)
		}

		before := p.gen
		for range 6 {
			check()
			advance(p.gen == before)
		}

		if p.gen != before+1 {
			r.Fatalf("generation %d, want %d", p.gen, before+1)
		}
	})
}

func TestFullDiskKeepsCredentialAndReportsProblem(t *testing.T) { // R21
	d := newDisk()
	doc := testDoc()
	s := Open(d)
	if _, err := s.Install(doc, false); err != nil {
		t.Fatal(err)
	}

	p := &server{gen: 1, current: secret.FromString(doc.Secret).Digest()}
	d.full = true
	c, _ := s.CredentialToPresent()
	s.MarkAccepted(c, time.Now())
	if _, err := s.AdvanceRotation(context.Background(), p, nil); err == nil {
		t.Fatal("a rotation on a full disk succeeded")
	}

	if st := s.Status(); st.WriteProblem == "" || st.State != wire.CredentialOK || strings.Contains(st.WriteProblem, c.Secret.Reveal()) {
		t.Fatalf("Status: got %+v, want a working credential and a problem that does not reveal the secret", st)
	}
	if !p.next.IsZero() {
		t.Fatal("the digest of a secret that is not on disk was sent")
	}

	d.full = false
	s.MarkAccepted(c, time.Now())
	if moved, err := s.AdvanceRotation(context.Background(), p, nil); err != nil || !moved || s.Status().WriteProblem != "" {
		t.Fatalf("AdvanceRotation: got moved %v, error %v, %v; want a move without an error or a problem", moved, err, s.Status())
	}
}

func TestPromotionNeedsNoDiskSpace(t *testing.T) { // R21
	d := newDisk()
	doc := testDoc()
	s := Open(d)
	s.Install(doc, false)
	p := &server{gen: 1, current: secret.FromString(doc.Secret).Digest()}
	c, _ := s.CredentialToPresent()
	s.MarkAccepted(c, time.Now())
	s.AdvanceRotation(context.Background(), p, nil)

	d.full = true
	c, _ = s.CredentialToPresent()
	if code := p.use(c.Secret.Digest()); code != "" || c.Generation != 2 {
		t.Fatalf("use: got code %q, Generation %v; want empty code and Generation = 2", code, c.Generation)
	}

	s.MarkAccepted(c, time.Now())
	if _, err := s.AdvanceRotation(context.Background(), p, nil); err != nil {
		t.Fatal(err)
	}

	if got, err := decode([]byte(d.now[CurrentFile].data)); err != nil || got.Generation != 2 {
		t.Fatalf("decode: got %+v, error %v; want Generation = 2 and no error", got, err)
	}
}

func TestInstallNeverReplacesWorkingCredential(t *testing.T) { // R6
	proven := func(gen int64) (*Store, *wire.Credential) {
		d := newDisk()
		doc := testDoc()
		doc.Generation = gen
		s := Open(d)
		if _, err := s.Install(doc, false); err != nil {
			t.Fatal(err)
		}
		c, _ := s.CredentialToPresent()
		s.MarkAccepted(c, time.Now())
		s.saveAcceptanceIfDue(s.acceptance)
		return s, doc
	}

	other := func(doc *wire.Credential, change func(*wire.Credential)) *wire.Credential {
		c := *doc
		c.Secret = secret.New("fm_").Reveal()
		change(&c)
		return &c
	}

	for _, x := range []struct {
		name   string
		change func(*wire.Credential)
		want   string // the result of Install, or "" if it refuses
	}{
		{"an earlier generation", func(c *wire.Credential) { c.Generation = 1 }, ""},
		{"another of the same", func(*wire.Credential) {}, ""},
		{"another plane's", func(c *wire.Credential) { c.MachineID, c.Plane.URL = wire.NewMachineID(), "https://other.example" }, ""},
		{"a new record, the same plane", func(c *wire.Credential) { c.MachineID, c.Generation = wire.NewMachineID(), 1 }, Replaced},
	} {
		s, doc := proven(3)
		if got, err := s.Install(doc, false); got != Unchanged || err != nil {
			t.Errorf("the same again: %q, %v", got, err)
		}
		got, err := s.Install(other(doc, x.change), false)
		if got != x.want || (err == nil) != (x.want != "") {
			t.Errorf("%s: %q, %v", x.name, got, err)
		}
	}

	// A credential that never worked is replaced.
	s := Open(newDisk())
	first := testDoc()
	s.Install(first, false)
	if got, err := s.Install(other(first, func(*wire.Credential) {}), false); got != Replaced || err != nil {
		t.Fatalf("Install: got %v, error %v; want %v and no error", got, err, Replaced)
	}

	// An install replaces the credential of a deleted machine, which then no longer counts as
	// deleted.
	s, doc := proven(1)
	s.MarkRevoked(time.Now())
	if !s.Status().Revoked {
		t.Fatal("not revoked")
	}

	if got, err := s.Install(other(doc, func(c *wire.Credential) { c.MachineID = wire.NewMachineID() }), false); got != Replaced ||
		err != nil || s.Status().Revoked {
		t.Fatalf("Install: got %v, error %v, %v; want the credential replaced and not revoked", got, err, s.Status())
	}
}

func FuzzReadDocument(f *testing.F) {
	f.Add(`{"schema":"fleet.credential/v1","machine":"m_aaaaaaaaaaaaaaaaaaaaaaaaaa","generation":1,"secret":"fm_0123456789012345678901234567890123456789012","plane":{"url":"https://p","roots_pem":"system"},"gate":null}`)
	f.Fuzz(func(t *testing.T, in string) {
		doc, err := ReadDocument(strings.NewReader(in))
		if err != nil {
			if strings.Contains(in, "fm_") && strings.Contains(err.Error(), "fm_") {
				t.Fatal("the error quotes the input")
			}
			return
		}
		c := &Credential{MachineID: doc.MachineID, Generation: doc.Generation, Secret: secret.FromString(doc.Secret)}
		if back, err := decode(encode(c)); err != nil || !back.equal(c) {
			t.Fatal("an accepted document does not survive the disk", err)
		}
	})
}

func FuzzDecode(f *testing.F) {
	f.Add(encode(&Credential{MachineID: wire.NewMachineID(), Generation: 3, Secret: secret.New("fm_")}))
	f.Fuzz(func(t *testing.T, in []byte) {
		if c, err := decode(in); err == nil {
			if back, err := decode(encode(c)); err != nil || !back.equal(c) {
				t.Fatalf("decode: got %v, want the same credential after a round trip", err)
			}
		}
	})
}

func TestIdleMachineSavesItsRecordTwiceADay(t *testing.T) { // R45
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	saved := Acceptance{MachineID: "m_1", CredentialGeneration: 1, ConfirmedAt: start, AcceptedSince: start.Add(-lastingAge)}
	writes := 0
	for confirmed := saved; confirmed.ConfirmedAt.Sub(start) <= 24*time.Hour; confirmed.ConfirmedAt = confirmed.ConfirmedAt.Add(30 * time.Second) {
		if confirmed.needsSaving(saved) {
			saved = confirmed
			writes++
		}
	}

	if writes != 2 {
		t.Errorf("the record was written %d times", writes)
	}
}
