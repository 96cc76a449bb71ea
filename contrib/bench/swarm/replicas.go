package swarm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/system/backoff"
)

// Migrate moves the stopped plane in dir to an empty PostgreSQL database. It returns the file with the DSN.
func Migrate(ctx context.Context, binary, dir, dsn string) (file string, err error) {
	file = dir + ".dsn"
	if err := os.WriteFile(file, []byte(dsn), 0o600); err != nil {
		return "", err
	}
	return file, Retry(ctx, func() error {
		if out, err := exec.CommandContext(ctx, binary, "migrate", "--from", dir, "--postgres-dsn-file", file).CombinedOutput(); err != nil {
			return fmt.Errorf("planed migrate: %s", out)
		}
		return nil
	})
}

// Retry calls f up to five times, until it succeeds. Retries are needed because the database can miss a deadline on a
// busy computer.
func Retry(ctx context.Context, f func() error) error {
	err := f()
	delays := backoff.Delays{First: time.Second, Limit: 8 * time.Second}
	for n := 1; n < 5 && err != nil; n++ {
		if delays.Wait(ctx) != nil {
			return err
		}
		err = f()
	}
	return err
}

// Replica prepares a replica with its own directory and addresses. p must have been started on PostgreSQL at least
// once. A balancer must forward p.Addr and p.MTLSAddr to the replicas.
func (p *Plane) Replica(name string, flags ...string) (*Plane, error) {
	r := &Plane{Dir: p.Dir + "-" + name, binary: p.binary,
		flags: slices.Concat(p.flags, flags, []string{"--replica-name", name, "--mtls-url", p.MTLS})}
	if err := errors.Join(r.reserve(), os.Mkdir(r.Dir, 0o700)); err != nil {
		return nil, err
	}

	for _, file := range []string{"plane.json", "replica.key"} {
		b, err := os.ReadFile(filepath.Join(p.Dir, file))
		if err == nil {
			err = os.WriteFile(filepath.Join(r.Dir, file), b, 0o600)
		}
		if err != nil {
			return nil, err
		}
	}

	return r, nil
}

// reserve chooses the addresses of the listeners.
func (p *Plane) reserve() (err error) {
	for _, addr := range []*string{&p.Addr, &p.MTLSAddr, &p.Metrics} {
		if *addr, err = port.Reserve(); err != nil {
			return err
		}
	}
	return nil
}
