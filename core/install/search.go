package install

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/workstation/operator"
)

// search finds an account's installations on a host that is reached over SSH.
type search struct {
	env    *Env
	conn   sshConnection
	facts  *ssh.Facts
	places sites
	link   operator.Link // the machine that is wanted; empty if any will do
}

// newSearch collects the facts about the host, and computes where its installations can be.
func (e *Env) newSearch(ctx context.Context, conn sshConnection, link operator.Link) (*search, error) {
	facts, err := conn.current().Facts(ctx)
	if err != nil {
		return nil, err
	}
	s := &search{env: e, conn: conn, facts: facts, link: link}
	linked, err := s.linkedDirs()
	if err != nil {
		return nil, err
	}
	s.places, err = placesOf(ctx, conn.current(), facts, link.DataDir, linked...)
	return s, err
}

// linkedDirs returns the data directory of the wanted machine, or else those of all links to this SSH destination.
func (s *search) linkedDirs() ([]string, error) {
	if s.link.DataDir != "" || s.env.Links == nil {
		return []string{s.link.DataDir}, nil
	}
	links, err := s.env.Links.Links()
	if err != nil {
		return nil, err
	}
	var dirs []string
	for _, l := range links {
		if s.conn.destination().isOf(l) && l.Account == s.facts.User {
			dirs = append(dirs, l.DataDir)
		}
	}
	return dirs, nil
}

// codeNotInstalled is the code of the error for an account without an installation.
const codeNotInstalled = "not_installed"

// existing returns the wanted installation, neither locked nor read. A non-empty onlyScope restricts the search.
func (s *search) existing(ctx context.Context, onlyScope string) (*installation, error) {
	scope, err := findScope(ctx, s.conn.current(), s.places.dirs, s.link, onlyScope)
	if err != nil {
		return nil, err
	}
	if scope == "" {
		return nil, fault.New(fault.NotFound, codeNotInstalled, "no agent is installed at %s for this account", s.conn.current().Config).
			WithHint("%s", s.conn.destination().command("install"))
	}
	if err := askSudo(ctx, s.conn, s.facts, scope); err != nil {
		return nil, err
	}
	dirs, err := s.places.in(scope)
	if err != nil {
		return nil, err
	}
	return s.env.newInstallation(s.conn, s.facts, scope, dirs), nil
}

// orphan looks for a service whose data directory is gone. It returns nil if there is none. The result cannot be
// locked, because the lock file would be in that directory.
func (s *search) orphan(ctx context.Context, onlyScope string) (*installation, error) {
	for _, scope := range []string{place.User, place.System} {
		if cmp.Or(onlyScope, s.link.Scope, scope) != scope {
			continue
		}
		inst := s.env.newInstallation(s.conn, s.facts, scope, s.places.dirs[scope])
		record, err := inst.recoverRecord(ctx)
		if err != nil {
			return nil, err
		}
		if record != nil {
			inst.useRecord(record)
			return inst, askSudo(ctx, s.conn, s.facts, scope)
		}
	}
	return nil, nil
}
