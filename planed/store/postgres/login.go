package postgres

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"fleet.example/fleet/core/secret"
)

// ReloadDBCredentials makes new connections use the user, the password and the TLS files of dsn. Open connections stay as they
// are. If dsn does not work, or names another database, the previous values stay in use.
func (s *Store) ReloadDBCredentials(ctx context.Context, dsn secret.Text) error {
	c, err := parseDSN(dsn)
	if err != nil {
		return err
	}

	next := &c.ConnConfig.Config
	trial := s.pool.Config().ConnConfig
	if !sameDatabase(&trial.Config, next) {
		return errors.New("switching to another server or database requires a restart")
	}

	copyDBCredentials(&trial.Config, next)
	ctx, cancel := context.WithTimeout(ctx, s.opts.effectiveTimeout(roundTripTimeout))
	defer cancel()

	conn, err := pgconn.ConnectConfig(ctx, &trial.Config)
	if err != nil {
		return wrapDBError(err)
	}

	conn.Close(ctx)
	s.reloadedCredentials.Store(next)
	return nil
}

// TryLogin connects to the database and disconnects. Unlike Open, it never changes the schema.
func TryLogin(ctx context.Context, dsn secret.Text) error {
	s, err := newUnconnectedStore(dsn, Options{})
	if err != nil {
		return err
	}
	defer s.stopAndClosePools()

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return wrapDBError(s.pool.Ping(ctx))
}

// applyLatestCredentials is the pools' BeforeConnect.
func (s *Store) applyLatestCredentials(_ context.Context, c *pgx.ConnConfig) error {
	if latest := s.reloadedCredentials.Load(); latest != nil {
		copyDBCredentials(&c.Config, latest.Copy())
	}
	return nil
}

func copyDBCredentials(to, from *pgconn.Config) {
	to.User = from.User
	to.Password = from.Password
	to.TLSConfig = from.TLSConfig
	to.Fallbacks = from.Fallbacks
}

func sameDatabase(a, b *pgconn.Config) bool {
	return a.Database == b.Database && a.RuntimeParams["search_path"] == b.RuntimeParams["search_path"] && slices.Equal(servers(a), servers(b))
}

type serverAddr struct {
	host string
	port uint16
}

// servers lists the servers of a connection string. pgx repeats a server for each way to connect to it.
func servers(c *pgconn.Config) []serverAddr {
	all := []serverAddr{{c.Host, c.Port}}
	for _, f := range c.Fallbacks {
		all = append(all, serverAddr{f.Host, f.Port})
	}
	return slices.Compact(all)
}
