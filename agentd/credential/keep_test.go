package credential

import (
	"context"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// rotatedOnce returns a machine that was installed and rotated once, on a disk of
// its own.
func rotatedOnce(t *testing.T) (*disk, *Store, *server) {
	t.Helper()
	d := newDisk()
	doc := testDoc()

	s := Open(d)
	if _, err := s.Install(doc, false); err != nil {
		t.Fatal(err)
	}

	p := &server{gen: 1, current: secret.FromString(doc.Secret).Digest()}
	for range 3 {
		once(t, s, p, nil)
	}

	if p.gen != 2 || s.Status().Generation != 2 {
		t.Fatalf("after one rotation: got p.gen %v, %v; want generation 2 on both sides", p.gen, s.Status())
	}

	return d, s, p
}

// once makes one check-in, and advances the store if the plane accepted it.
func once(t *testing.T, s *Store, p *server, request *time.Time) {
	t.Helper()
	c, ok := s.CredentialToPresent()
	if !ok {
		t.Fatal("nothing to present")
	}
	if code := p.use(c.Secret.Digest()); code != "" {
		s.MarkRefused(c, code)
		return
	}
	s.MarkAccepted(c, time.Now())
	s.AdvanceRotation(context.Background(), p, request)
}

func onDisk(t *testing.T, d *disk, name string) *Credential {
	t.Helper()
	f := d.now[name]
	if f == nil {
		return nil
	}
	c, err := decode([]byte(f.data))
	if err != nil {
		t.Fatalf("decode failed: name %v, %v", name, err)
	}
	return c
}

// Two agentd processes can use the same directory if the lock does not work. The second one must
// use the secret that the first one staged. If it replaced that secret, the plane could promote a
// secret that is no longer on disk.
func TestTwoAgentsShareStagedSecret(t *testing.T) { // R21
	d, a, p := rotatedOnce(t)
	b := Open(d)
	asked := time.Unix(1, 0)
	for _, s := range []*Store{a, b} {
		c, _ := s.CredentialToPresent()
		s.MarkAccepted(c, time.Now())
	}

	p.lose = true
	a.AdvanceRotation(context.Background(), p, &asked)
	p.lose = false
	first := onDisk(t, d, NextFile)
	b.AdvanceRotation(context.Background(), p, &asked)
	if got := onDisk(t, d, NextFile); first == nil || !got.equal(first) || p.next != first.Secret.Digest() {
		t.Fatal("the second agent replaced what the first one staged")
	}

	for range 4 {
		once(t, a, p, &asked)
		once(t, b, p, &asked)
	}

	if p.gen != 3 || !onDisk(t, d, CurrentFile).equal(first) {
		t.Fatalf("generation %d", p.gen)
	}
}

// If agentd cannot open files for a while, it keeps using the credential that it has in memory.
func TestUnreadableFileKeepsCredentialInMemory(t *testing.T) { // R21
	d, s, p := rotatedOnce(t)
	d.Write(GateFile, []byte("3 "+secret.New("fg_").Reveal()+"\n"))
	d.Sync(GateFile)
	s.Reload()

	plane, gate := s.PlaneAndGate()
	if plane == nil || gate == nil {
		t.Fatalf("PlaneAndGate: got plane %v, gate %v, %v; want plane set and gate set", plane, gate, s.Status().DamagedFiles)
	}

	for _, err := range []error{syscall.EMFILE, syscall.EIO, syscall.EACCES} {
		d.unread = err
		c, _ := s.CredentialToPresent()
		s.MarkAccepted(c, time.Now())
		s.AdvanceRotation(context.Background(), p, nil)
		s.Reload()
		if got, ok := s.CredentialToPresent(); !ok || !got.equal(&c) {
			t.Fatalf("%v: the credential in use was dropped", err)
		}

		if p, g := s.PlaneAndGate(); p == nil || *p != *plane || g == nil || *g != *gate {
			t.Fatalf("%v: the plane's URL or the gate token was dropped: %v %v", err, p, g)
		}
		if len(s.Status().DamagedFiles) == 0 {
			t.Errorf("%v: the problem is not reported", err)
		}
	}

	d.unread = nil
	once(t, s, p, nil)
	if st := s.Status(); len(st.DamagedFiles) != 0 || st.State != wire.CredentialOK {
		t.Fatalf("Status: got %+v, want empty st.DamagedFiles and st.State = wire.CredentialOK", st)
	}
}

// If the file of a working credential is deleted, the credential is written back. This applies to
// `credential` and `credential.next`.
func TestDeletedCredentialIsWrittenBack(t *testing.T) { // R21
	for _, name := range []string{CurrentFile, NextFile} {
		for what, harm := range map[string]func(*disk, string){
			"gone":  func(d *disk, name string) { delete(d.now, name) },
			"empty": func(d *disk, name string) { d.now[name] = &inode{synced: true} },
		} {
			d, s, p := rotatedOnce(t)
			asked := time.Unix(1, 0)
			if name == NextFile {
				once(t, s, p, &asked) // the new secret is staged, and the next check-in presents it
			}

			want := s.Status().Generation
			c, _ := s.CredentialToPresent()
			if code := p.use(c.Secret.Digest()); code != "" {
				t.Fatalf(`use: got %q, want ""`, code)
			}

			s.MarkAccepted(c, time.Now())
			harm(d, name)
			d.full = true
			if _, err := s.AdvanceRotation(context.Background(), p, nil); err == nil || s.Status().WriteProblem == "" {
				t.Fatalf("%s %s: a write to a full disk succeeded", name, what)
			}

			if got, ok := s.CredentialToPresent(); !ok || !got.equal(&c) {
				t.Fatalf("%s %s: the credential in use was dropped", name, what)
			}

			d.full = false
			if _, err := s.AdvanceRotation(context.Background(), p, nil); err != nil || s.Status().WriteProblem != "" {
				t.Fatalf("AdvanceRotation: got name %v, what %v, error %v, %v; want no error and no problem", name, what, err, s.Status())
			}

			if got := onDisk(t, d, CurrentFile); !got.equal(&c) || got.Generation != want {
				t.Errorf("%s %s: it was not written back", name, what)
			}
			if prev := onDisk(t, d, PreviousFile); prev == nil || prev.Generation != c.Generation-1 {
				t.Errorf("%s %s: the one before is %+v", name, what, prev)
			}
		}
	}
}

// If the file of a staged secret is deleted, the plane possibly has the digest of the secret
// already. The machine must therefore stage the same secret again, and not another one.
func TestDeletedStagedSecretIsRestored(t *testing.T) { // R21
	d, s, p := rotatedOnce(t)
	asked := time.Unix(1, 0)
	p.lose = true
	once(t, s, p, &asked)
	c, _ := s.CredentialToPresent()
	s.MarkAccepted(c, time.Now())
	s.AdvanceRotation(context.Background(), p, &asked)

	p.lose = false
	first := onDisk(t, d, NextFile)
	d.now[NextFile].data = "torn"
	s.MarkAccepted(c, time.Now())
	if moved, err := s.AdvanceRotation(context.Background(), p, &asked); !moved || err != nil {
		t.Fatalf("AdvanceRotation: got moved %v, error %v; want moved = true and no error", moved, err)
	}

	if got := onDisk(t, d, NextFile); first == nil || !got.equal(first) || p.next != first.Secret.Digest() {
		t.Fatal("another secret was staged in its place")
	}
}

// Writing back a credential does not undo an install.
func TestInstallByAnotherProcessIsKept(t *testing.T) { // R6
	for name, change := range map[string]func(*wire.Credential){
		"the same machine, anew": func(*wire.Credential) {},
		"another machine":        func(doc *wire.Credential) { doc.MachineID = wire.NewMachineID() },
	} {
		d, s, p := rotatedOnce(t)
		c, _ := s.CredentialToPresent()
		s.MarkAccepted(c, time.Now())
		doc := testDoc()
		doc.MachineID = c.MachineID
		change(doc)
		if _, err := Open(d).Install(doc, true); err != nil {
			t.Fatal(err)
		}

		s.AdvanceRotation(context.Background(), p, nil)
		if got := onDisk(t, d, CurrentFile); got.Secret.Digest() != secret.FromString(doc.Secret).Digest() {
			t.Errorf("%s: the install was undone", name)
		}
	}
}

// Only a secret that was created after the plane's request to rotate fulfills that request.
func TestEarlierSecretDoesNotAnswerRequest(t *testing.T) { // R16
	d, s, p := rotatedOnce(t)
	first, second := time.Unix(1, 0), time.Unix(2, 0)
	c, _ := s.CredentialToPresent()
	s.MarkAccepted(c, time.Now())
	p.lose = true
	s.AdvanceRotation(context.Background(), p, &first)

	p.lose = false
	staged := onDisk(t, d, NextFile)
	for range 6 {
		once(t, s, p, &second)
	}

	c, _ = s.CredentialToPresent()
	if p.gen != 4 || !c.RotationRequestedAt.Equal(second) || staged.Generation != 3 || !staged.RotationRequestedAt.Equal(first) {
		t.Fatalf("generation %d answers %v; what was staged before was %d for %v", p.gen, c.RotationRequestedAt, staged.Generation, staged.RotationRequestedAt)
	}

	// After a restart, the machine still knows that it answered the request.
	s = Open(d)
	for range 4 {
		once(t, s, p, &second)
	}

	if p.gen != 4 {
		t.Fatal("an answered request was answered again")
	}
}

// A plane that was taken over makes the machine rotate several times. Then the plane is restored
// from a backup and knows only the generation from before these rotations.
func TestMachineReturnsToCredentialThatLasted(t *testing.T) { // R21
	for _, rotations := range []int{1, 2, 3, 7} {
		d, s, p := rotatedOnce(t)
		now := time.Now()
		check := func(request *time.Time) {
			c, ok := s.CredentialToPresent()
			if !ok {
				t.Fatal("nothing to present")
			}
			now = now.Add(30 * time.Second)
			if code := p.use(c.Secret.Digest()); code != "" {
				s.MarkRefused(c, code)
				return
			}
			s.MarkAccepted(c, now)
			s.AdvanceRotation(t.Context(), p, request)
		}

		check(nil)
		now = now.Add(24 * time.Hour)
		check(nil)
		backup := *p

		for i := range rotations {
			asked := time.Unix(int64(i+1), 0)
			for range 4 {
				check(&asked)
			}
		}

		if p.gen != 2+int64(rotations) {
			t.Fatalf("%d rotations led to generation %d", rotations, p.gen)
		}

		p = &backup
		for range 10 {
			check(nil)
		}

		if st := s.Status(); st.State != wire.CredentialOK {
			t.Fatalf("after %d rotations: %+v", rotations, st)
		}

		// After a day at the latest, the machine can rotate again, even if agentd restarts.
		asked := time.Unix(100, 0)
		for range 10 {
			check(&asked)
		}

		now = now.Add(24 * time.Hour)
		s = Open(d)
		for range 10 {
			check(&asked)
		}

		c, _ := s.CredentialToPresent()
		if st := s.Status(); st.State != wire.CredentialOK || len(st.DamagedFiles) > 0 || !c.RotationRequestedAt.Equal(asked) || !onDisk(t, d, CurrentFile).equal(&c) {
			t.Errorf("after %d rotations, the machine does not rotate any more: %+v", rotations, st)
		}
	}
}

func TestCredentialRestoredFromMemoryIsReportedOnce(t *testing.T) {
	d, s, p := rotatedOnce(t)
	c, _ := s.CredentialToPresent()
	s.MarkAccepted(c, time.Now())
	if s.TakeRestoredFromMemory() {
		t.Error("a rotation counts as a repair")
	}

	d.now[CurrentFile].data = "torn"
	if _, err := s.AdvanceRotation(context.Background(), p, nil); err != nil {
		t.Fatal(err)
	}

	if first, second := s.TakeRestoredFromMemory(), s.TakeRestoredFromMemory(); !first || second {
		t.Errorf("reported: %t, then %t", first, second)
	}
}
