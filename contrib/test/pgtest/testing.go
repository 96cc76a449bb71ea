package pgtest

import (
	"errors"
	"os"
	"sync"
	"testing"

	"fleet.example/fleet/contrib/test/tier"
)

// shared is the server that NewDatabase uses. Its watcher removes it after the test process has ended.
var shared = sync.OnceValues(func() (*Server, error) { return Start(Options{}) })

// must fails the test if err is not nil. If PostgreSQL is not installed, it skips the test instead, unless
// FLEET_POSTGRES=required is set.
func must(t testing.TB, err error) {
	t.Helper()
	if errors.Is(err, ErrMissing) && os.Getenv("FLEET_POSTGRES") != "required" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// NewDatabase returns an empty database that lasts until the test ends. All tests of the process
// share one server, so a test that disrupts the server must use NewServer.
func NewDatabase(t testing.TB) Database {
	t.Helper()
	tier.Slow(t)
	s, err := shared()
	must(t, err)
	d, err := s.CreateDatabase()
	must(t, err)
	t.Cleanup(func() { s.SQL("postgres", "DROP DATABASE "+d.Name+" WITH (FORCE)") })
	return d
}

// NewServer starts a server for one test, and returns an empty database on that server.
func NewServer(t testing.TB, opts Options) Database {
	t.Helper()
	tier.Slow(t)
	s, err := Start(opts)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	d, err := s.CreateDatabase()
	must(t, err)
	return d
}

// NewProxy starts a proxy that lasts until the test ends.
func NewProxy(t testing.TB, target string) *Proxy {
	t.Helper()
	p, err := StartProxy(target)
	must(t, err)
	t.Cleanup(p.Close)
	return p
}
