//go:build integration

package cli_test

import (
	"net/url"
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/pgtest"
)

func TestSIGHUPReadsDatabasePassword(t *testing.T) {
	t.Parallel()
	db := pgtest.NewServer(t, pgtest.Options{})
	p := newPlane(t)
	owner := p.owner()
	file := p.dsnFile(db.DSN())
	p.migrate("--from", file)
	p.term()
	p.start()
	dsn, err := url.Parse(db.DSN())
	succeed(t, err)
	dsn.User = url.UserPassword("fleet", "second")
	succeed(t, os.WriteFile(file, []byte(dsn.String()), 0o600))
	p.hangUp("cannot reload the connection string")

	_, err = db.SQL("ALTER ROLE fleet PASSWORD 'second'")
	succeed(t, err)
	p.hangUp("connection string reloaded")
	_, err = db.SQL("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'fleet'")
	succeed(t, err)
	p.until("the plane has connected again", func() bool {
		_, err := owner.Tokens(t.Context())
		return err == nil
	})

	dsn.Path = "/postgres"
	succeed(t, os.WriteFile(file, []byte(dsn.String()), 0o600))
	p.hangUp("requires a restart")
}
