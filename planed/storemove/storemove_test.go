//go:build integration

package storemove

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/restore"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/postgres"
	"fleet.example/fleet/planed/store/storetest"
)

func TestDocumentsMatchGoldenFiles(t *testing.T) {
	golden.Documents(t, map[string]any{"plane-migrated": Report{Schema: Schema, Tables: []TableCounts{{}}, AuditHead: &wire.AuditHead{}}})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newPlane returns a plane in a file, with machines, a tombstone, orders, a log, a request for approval and a
// pruned audit log.
func newPlane(t testing.TB, machines int) Options {
	ctx, dir, now, by := t.Context(), t.TempDir(), time.Now().Truncate(time.Second), storetest.Owner
	_, err := datadir.Init(ctx, datadir.InitOptions{Dir: dir, URL: "https://localhost", Owner: "dana", Now: time.Now()})
	must(t, err)
	s, err := bolt.Open(filepath.Join(dir, datadir.FileStore), bolt.Options{})
	must(t, err)
	defer s.Close()

	head, err := s.AuditHead(ctx)
	must(t, err)
	_, err = s.PruneAudit(ctx, store.AuditPrune{At: now, FirstExportedSeq: 1, Through: head})
	must(t, err)
	key := secret.New("").Digest()
	var rows []*machine.Row

	var events []audit.Event
	for range machines {
		r, ev := machine.New(wire.NewMachineID(), machine.Admission{
			By:               by,
			Installation:     secret.New("").Digest(),
			CredentialDigest: key,
			Labels:           map[string]string{"a": "b"},
		}, now)
		rows, events = append(rows, r), append(events, ev...)
	}

	for part := range slices.Chunk(rows, 5000) {
		must(t, s.Import(ctx, part, nil))
	}

	must(t, s.Import(ctx, nil, events))
	id := rows[0].ID
	_, err = s.CheckIn(ctx, store.CheckIn{Machine: id, Presented: machine.Bearer(key), At: now,
		DecodeBody: func() (*wire.CheckBody, error) { return new(storetest.Running("disk_floor")), nil }})
	must(t, err)
	_, err = s.EditMachine(ctx, rows[1].ID, store.MachineChange{By: by, At: now, Delete: true})
	must(t, err)

	_, err = s.EditMachine(ctx, id, store.MachineChange{By: by, At: now, Request: &machine.Request{Kind: wire.RequestLogs}})
	must(t, err)
	_, err = s.UploadLog(ctx, store.LogUpload{Machine: id, Presented: machine.Bearer(key), At: now,
		RequestedAt: now, DecodeContent: func() ([]byte, bool, error) { return []byte("log"), false, nil }})
	must(t, err)

	for _, name := range []string{"a", "b"} {
		_, _, err = s.SubmitOrder(ctx, &wire.OrderSubmission{
			MachineID:   id,
			ID:          name,
			SealedOrder: []byte("text"),
			ExpiresAt:   wire.Time{Time: now.Add(time.Hour)},
		}, by, now)
		must(t, err)
	}

	paced := wire.OrderSubmission{MachineID: id, ID: "c", SealedOrder: []byte("text"), ExpiresAt: wire.Time{Time: now.Add(time.Hour)}}
	about := &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &wire.ReleaseMark{Name: "till", Version: "v1", Number: 1}}
	_, err = s.SubmitBatch(ctx, &wire.BatchSubmission{BatchID: "c", About: about, Pacing: wire.Pacing{Canary: 1}, Orders: []wire.OrderSubmission{paced}}, by, now)
	must(t, err)
	must(t, s.AddEnrollmentRequest(ctx, key, enroll.Request{InstallationDigest: key, CredentialDigest: key, PollSecretDigest: key, RequestedAt: now, ExpiresAt: now.Add(time.Hour)}))
	return Options{DataDir: dir, PausePlane: func(context.Context) error { return nil }}
}

func newDatabase(t testing.TB, o *Options) pgtest.Database {
	db := pgtest.NewDatabase(t)
	o.DSNFile = filepath.Join(t.TempDir(), "dsn")
	must(t, os.WriteFile(o.DSNFile, []byte(db.DSN()), 0o600))
	return db
}

// describe verifies the store of the plane, and returns what people see of it.
func describe(t *testing.T, dir string) string {
	t.Helper()
	s, err := datadir.OpenStore(dir, false)
	must(t, err)
	defer s.Close()

	if problems, err := s.Verify(t.Context()); err != nil || len(problems) > 0 {
		t.Fatalf("Verify: got problems %v, error %v; want no problems and no error", problems, err)
	}

	rows := sha256.New()
	must(t, s.EachMachine(t.Context(), func(r *machine.Row) error { return json.NewEncoder(rows).Encode(r) }))
	head, err := s.AuditHead(t.Context())
	must(t, err)
	batches, err := s.Batches(t.Context(), store.BatchFilter{Limit: 9, Now: time.Now()}, storetest.Owner)
	must(t, err)

	releases, err := s.Releases(t.Context(), storetest.Owner, time.Now())
	must(t, err)
	work, err := json.Marshal([]any{batches, releases})
	must(t, err)
	n := s.Stats()
	return fmt.Sprint(rows.Sum(nil), head, string(work), s.CountUnfinishedOrders(), n.Machines, n.Tombstones, n.AuditEntries, n.AuditBytes)
}

// serving reports which of the two stores a plane could open.
func serving(t *testing.T, o Options, db pgtest.Database) (file, database bool) {
	if s, err := bolt.Open(filepath.Join(o.DataDir, datadir.FileStore), bolt.Options{Offline: true}); err == nil {
		file = s.Close() == nil
	}
	if s, err := postgres.Open(t.Context(), secret.FromString(db.DSN()), postgres.Options{Offline: true}); err == nil {
		database = s.Close() == nil
	}
	return file, database
}

var bothWays = []func(context.Context, Options) (*Report, error){ToPostgres, ToFile}

func TestPlaneMovesThereAndBackUnchanged(t *testing.T) {
	o := newPlane(t, 5500) // so many that copying the machines takes two transactions
	newDatabase(t, &o)
	want := describe(t, o.DataDir)
	for _, move := range bothWays {
		r, err := move(t.Context(), o)
		must(t, err)
		if got := describe(t, o.DataDir); got != want || r.Tables[0] != (TableCounts{"machine", 5500, 5500}) {
			t.Fatalf("in %s: %s, want %s; %+v", r.TargetStore, got, want, r)
		}
	}
}

func TestInterruptedMoveCanBeRepeated(t *testing.T) { // R23
	o := newPlane(t, 3)
	want := describe(t, o.DataDir)
	for steps, interrupted := 1, true; interrupted; steps++ {
		db := newDatabase(t, &o)
		interrupted = false
		for way, move := range bothWays {
			first, n := o, 0
			first.testHookBetweenSteps = func() error {
				if n++; n < steps {
					return nil
				}
				interrupted = true
				return errors.New("interrupted")
			}

			move(t.Context(), first)
			if file, database := serving(t, o, db); file && database {
				t.Fatalf("both stores serve after %d steps", steps)
			}

			_, err := move(t.Context(), o)
			must(t, err)
			if file, database := serving(t, o, db); file != (way == 1) || database == file || describe(t, o.DataDir) != want {
				t.Fatalf("move %d, repeated after %d steps: file %t, database %t, %s", way, steps, file, database, describe(t, o.DataDir))
			}
		}
	}
}

func TestMoveRefusesToLoseOrReviveData(t *testing.T) { // R23
	o := newPlane(t, 3)
	db := newDatabase(t, &o)
	refused := func(move func(context.Context, Options) (*Report, error), o Options, want string) {
		t.Helper()
		if _, err := move(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
	}
	copied := func() Options {
		c := o
		c.DataDir = t.TempDir()
		must(t, os.CopyFS(c.DataDir, os.DirFS(o.DataDir)))
		return c
	}
	sql := func(statement string) error { _, err := db.SQL(statement); return err }
	refused(ToFile, o, "does not contain a plane")
	stale, altering := copied(), o
	altering.testHookBetweenSteps = func() error { return sql(`UPDATE record SET value = 'x' WHERE kind = 'log_text'`) }
	refused(ToPostgres, altering, "log_text was not copied correctly")
	_, err := ToPostgres(t.Context(), o)
	must(t, err)

	refused(ToPostgres, stale, "not empty")
	refused(ToFile, stale, "does not use PostgreSQL")
	other := newPlane(t, 2)
	other.DSNFile = o.DSNFile
	refused(ToPostgres, other, "another plane")
	fenced := copied()
	newDatabase(t, &fenced)
	refused(ToPostgres, fenced, "already moved")
	err = datadir.UsePostgres(fenced.DataDir, fenced.DSNFile)
	if used, _ := datadir.DSNFilePath(fenced.DataDir); err == nil || used != o.DSNFile {
		t.Fatalf("a wrong file was recorded: %s, %v", used, err)
	}
	clone := stale
	newDatabase(t, &clone)
	_, err = ToPostgres(t.Context(), clone)
	must(t, err)
	clone.DataDir = o.DataDir
	refused(ToFile, clone, "not the one that the plane uses")
	refused(ToPostgres, clone, "already moved")
	must(t, datadir.SetDSNFilePath(fenced.DataDir, ""))
	refused(ToPostgres, fenced, "already moved")

	must(t, sql(`UPDATE audit SET seq = 99 WHERE seq = 3`))
	refused(ToFile, o, "wrong order")
	if _, database := serving(t, o, db); !database {
		t.Fatal("the database does not serve after a failed move")
	}
	must(t, sql(`UPDATE audit SET seq = 3 WHERE seq = 99`))
	unknown := copied() // ToFile must not overwrite a damaged file, which may be a store that can be repaired
	must(t, os.Truncate(filepath.Join(unknown.DataDir, datadir.FileStore), 3*4096))
	refused(ToFile, unknown, "cannot tell whether")
	replica := copied()
	_, err = ToFile(t.Context(), o)
	must(t, err)
	refused(ToFile, replica, "no longer uses this database")
	refused(ToPostgres, o, "not empty")
}

func TestFencedFileCanBeRestored(t *testing.T) {
	o := newPlane(t, 2)
	db := newDatabase(t, &o)
	_, err := ToPostgres(t.Context(), o)
	must(t, err)

	// The last step of a restore clears the data directory's DSN file setting. The loop sets it again before the
	// second restore, to simulate that the first one was killed before that step.
	for range 2 {
		must(t, datadir.SetDSNFilePath(o.DataDir, o.DSNFile))
		_, err = restore.Run(t.Context(), restore.Options{Dir: o.DataDir, BackupFile: filepath.Join(o.DataDir, datadir.FileStore), SkipReplay: true, Now: time.Now})
		must(t, err)
	}

	if token, err := bolt.ReadFenceToken(filepath.Join(o.DataDir, restore.FormerFile)); err != nil || token != "" {
		t.Errorf("the previous store is no copy of the database: %q, %v", token, err)
	}
	if file, database := serving(t, o, db); !file || database {
		t.Errorf("file %t, database %t", file, database)
	}
}
