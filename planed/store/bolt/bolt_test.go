package bolt

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
	"fleet.example/fleet/planed/store/storetest"
)

type fixture struct{ dir, path string }

func (f *fixture) Open(t *testing.T) store.Store {
	t.Helper()
	s, err := Open(f.path, Options{Create: true, Now: func() time.Time { return storetest.Base }})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Crash restores the file to its state before Close, as after a killed process.
func (f *fixture) Crash(t *testing.T, s store.Store) {
	t.Helper()
	b, err := os.ReadFile(f.path)
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
	if err := os.WriteFile(f.path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func fresh(t *testing.T) storetest.Fixture {
	dir := t.TempDir()
	return &fixture{dir, filepath.Join(dir, "plane.db")}
}

func TestStorePassesSuite(t *testing.T) { storetest.Run(t, fresh) }

func open(t *testing.T, path string, o Options) *Store {
	t.Helper()
	s, err := Open(path, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func TestNewerFormatIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plane.db")
	open(t, path, Options{Create: true}).Close()
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}

	err = db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketMeta).Put(metaFormat, binary.BigEndian.AppendUint32(nil, formatPruned+1))
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}

	_, err = Open(path, Options{})
	newer, ok := errors.AsType[*store.NewerFormatError](err)
	if !ok || newer.Found != formatPruned+1 || !strings.Contains(err.Error(), "newer planed") {
		t.Fatalf("newer format: got %v, want an error that names it and asks for a newer planed", err)
	}
}

func TestOpenDoesNotCreateStore(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"empty": "", "garbage": strings.Repeat("x", 20000)} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(path, Options{}); err == nil {
			t.Errorf("%s was opened", name)
		}
	}

	if _, err := Open(filepath.Join(dir, "missing"), Options{}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Open: got %v, want os.ErrNotExist", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "missing")); err == nil {
		t.Error("a missing store was created")
	}

	path := filepath.Join(dir, "locked")
	open(t, path, Options{Create: true})
	if _, err := Open(path, Options{}); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf(`Open: got %v, want an error containing "another process"`, err)
	}
}

func TestOfflineOpenKeepsEndOfLastRun(t *testing.T) { // R19
	path := filepath.Join(t.TempDir(), "plane.db")
	open(t, path, Options{Create: true}).Close()
	s := open(t, path, Options{})
	alive := s.Epoch().DowntimeStartedAt
	s.Close()
	s = open(t, path, Options{Offline: true})
	s.Close()

	s = open(t, path, Options{Offline: true})
	if got := s.Epoch().DowntimeStartedAt; got.Before(alive) || got.After(time.Now()) {
		t.Fatalf("end of the last run: got alive %v, %+v; want a time between the last sign of life and now", alive, got)
	}

	first := s.Epoch().DowntimeStartedAt
	s.Close()
	if s = open(t, path, Options{Offline: true}); !s.Epoch().DowntimeStartedAt.Equal(first) {
		t.Fatalf("end of the last run: got first %v, %v; want it unchanged", first, s.Epoch().DowntimeStartedAt)
	}
}

func TestTombstoneExpiresAfterLastUse(t *testing.T) { // R23
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(filepath.Join(t.TempDir(), "db"), Options{Create: true, FlushInterval: time.Hour, TombstoneTTL: 24 * time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()

		sec := secret.New("fm_")
		a, err := s.Admit(t.Context(), machine.Admission{By: storetest.Owner, Installation: secret.New("").Digest(), CredentialDigest: sec.Digest()}, time.Now())
		if err != nil {
			t.Fatal(err)
		}

		if _, err := s.EditMachine(t.Context(), a.Row.ID, store.MachineChange{By: storetest.Owner, At: time.Now(), Delete: true}); err != nil {
			t.Fatal(err)
		}

		present := func() machinecred.Validity {
			out, err := s.CheckIn(t.Context(), store.CheckIn{
				Machine:   a.Row.ID,
				Presented: machine.Bearer(sec.Digest()), At: time.Now(),
			})
			if err != nil {
				t.Fatal(err)
			}
			return out.Validity
		}

		time.Sleep(23 * time.Hour)
		if st := present(); st != machinecred.Revoked {
			t.Fatalf("present: got %v, want %v", st, machinecred.Revoked)
		}

		time.Sleep(23 * time.Hour)
		if st := s.Stats(); st.Tombstones != 1 {
			t.Fatalf("Stats: got %v, want st.Tombstones = 1", st)
		}

		time.Sleep(3 * time.Hour)
		if st := s.Stats(); st.Tombstones != 0 {
			t.Fatalf("Stats: got %v, want st.Tombstones = 0", st)
		}

		if st := present(); st != machinecred.Unknown {
			t.Fatalf("present: got %v, want %v", st, machinecred.Unknown)
		}
	})
}

func TestExpiredTokenIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(filepath.Join(t.TempDir(), "db"), Options{Create: true, FlushInterval: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()

		k := store.Token{Name: "ci", Owner: "mo", Scopes: []string{"read"}, CreatedAt: time.Now(), ExpiresAt: time.Now().Add(time.Hour)}
		create := func() error {
			return s.CreateToken(t.Context(), k, secret.New("ft_").Digest(), machine.Requester{AuditActor: "person:mo"})
		}
		if err := create(); err != nil {
			t.Fatal(err)
		}

		time.Sleep(kvstore.ExpiredTokenRetention)
		if all, err := s.Tokens(t.Context()); err != nil || len(all) != 1 {
			t.Error("the token is gone too early:", all, err)
		}

		time.Sleep(3 * time.Hour)
		if all, err := s.Tokens(t.Context()); err != nil || len(all) != 0 {
			t.Error("an expired token is still listed:", all, err)
		}

		if err := create(); err != nil {
			t.Error("the name is still taken:", err)
		}
	})
}

func TestPlainCheckInWritesNothing(t *testing.T) { // R17
	s := open(t, filepath.Join(t.TempDir(), "db"), Options{Create: true, FlushInterval: time.Hour})
	sec := secret.New("fm_")
	a, err := s.Admit(t.Context(), machine.Admission{By: storetest.Owner, Installation: secret.New("").Digest(), CredentialDigest: sec.Digest()}, time.Now())
	if err != nil {
		t.Fatal(err)
	}

	decoded := 0
	checkIn := func(seq uint64) {
		t.Helper()
		b := storetest.Running()
		c := store.CheckIn{Machine: a.Row.ID, Presented: machine.Bearer(sec.Digest()), BodyDigest: [16]byte{1}, At: time.Now()}
		c.Header.AgentRunID, c.Header.Seq = "a", seq
		c.DecodeBody = func() (*wire.CheckBody, error) { decoded++; return &b, nil }
		if out, err := s.CheckIn(t.Context(), c); err != nil || out.Validity != machinecred.Current {
			t.Fatalf("CheckIn: got output %v, error %v; want out.Validity = %v and no error", out, err, machinecred.Current)
		}
	}

	checkIn(1)
	stats := s.db.Stats()
	before := stats.TxStats.GetWrite()

	// Block the writer. A check that needs it would hang.
	held, release := make(chan struct{}), make(chan struct{})
	go s.submitWithTimeout(t.Context(), func(*tx) error { close(held); <-release; return nil })
	<-held
	for n := uint64(2); n < 100; n++ {
		checkIn(n)
	}

	close(release)
	stats = s.db.Stats()
	if writes := stats.TxStats.GetWrite() - before; decoded != 1 || writes != 0 {
		t.Fatalf("%d bodies decoded, %d writes", decoded, writes)
	}
}

// Nearly all requests are plain check-ins, so they must be cheap.
func TestPlainCheckInAllocatesNothing(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "plane.db"), Options{Create: true})
	cred := secret.New("fm_")
	did, err := s.Admit(t.Context(), machine.Admission{
		By:               machine.Requester{Person: "dana"},
		Installation:     secret.New("").Digest(),
		CredentialDigest: cred.Digest(),
	}, storetest.Base)
	if err != nil {
		t.Fatal(err)
	}

	body := storetest.Running()
	decode := func() (*wire.CheckBody, error) { return &body, nil }
	seq := uint64(0)

	checkIn := func() {
		seq++
		c, err := s.CheckIn(t.Context(), store.CheckIn{Machine: did.Row.ID, DecodeBody: decode,
			Presented: machine.Bearer(cred.Digest()), Header: wire.CheckInHeader{AgentRunID: "a", Seq: seq}, At: storetest.Base})
		if err != nil || c.Validity != machinecred.Current {
			t.Fatalf("CheckIn: got Validity %v, error %v; want Validity = %v and no error", c.Validity, err, machinecred.Current)
		}
	}

	checkIn()
	if n := testing.AllocsPerRun(100, checkIn); n > 0 {
		t.Errorf("a plain check allocates %v times", n)
	}
}

func TestVerifyCountsAllProblems(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "plane.db"), Options{Create: true})
	err := s.submitWithTimeout(t.Context(), func(x *tx) error {
		for i := range maxProblems + 3 {
			x.put(bucketMachine, []byte{byte(i + 1)}, []byte("damaged"))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	problems, err := s.Verify(t.Context())
	if err != nil || len(problems) != maxProblems+1 || problems[maxProblems] != "and 3 more problems" {
		t.Errorf("%d problems, %v", len(problems), err)
	}
}
