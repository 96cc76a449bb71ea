//go:build integration

package postgres

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/storetest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open opens a store with long timeouts, so that a slow computer causes no errors.
func open(t testing.TB, dsn string, o Options) *Store {
	t.Helper()
	o.longTimeouts = true
	return openWithTimeouts(t, dsn, o)
}

func openWithTimeouts(t testing.TB, dsn string, o Options) *Store {
	t.Helper()
	o.CreateIfEmpty, o.gatherDelay = true, cmp.Or(o.gatherDelay, time.Millisecond)
	s, err := Open(t.Context(), secret.FromString(dsn), o)
	must(t, err)
	t.Cleanup(s.stopAndClosePools)
	return s
}

// fixture is a plane in a schema of its own, which is quicker to create than a database.
type fixture struct {
	db     pgtest.Database
	schema string
}

func (f fixture) Open(t *testing.T) store.Store {
	return open(t, f.db.DSN()+"&search_path="+f.schema, Options{Now: func() time.Time { return storetest.Base }})
}

// Crash disconnects the replica without a flush, then kills and restarts the PostgreSQL server. In the model test, it
// skips the restart, because that test calls Crash hundreds of times.
func (f fixture) Crash(t *testing.T, s store.Store) {
	s.(*Store).stopAndClosePools()
	if !strings.Contains(t.Name(), "Model") {
		must(t, f.db.Server.Restart())
	}
}

func TestStorePassesSuite(t *testing.T) {
	db, n := pgtest.NewServer(t, pgtest.Options{}), 0
	storetest.Run(t, func(t *testing.T) storetest.Fixture {
		n++
		f := fixture{db, fmt.Sprint("plane", n)}
		_, err := db.SQL("CREATE SCHEMA " + f.schema + " AUTHORIZATION fleet")
		must(t, err)
		return f
	})
}
