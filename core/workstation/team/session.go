package team

import (
	"context"
	"sync/atomic"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Printer gets the notes for a person.
type Printer interface {
	Notef(format string, args ...any)
}

// SigningKey is the person's SSH key. It can sign again after Close.
type SigningKey interface {
	teamlist.SigningKey
	Close()
}

// Session is one person's work with the team of a plane, on this computer.
type Session struct {
	Printer
	Quiet bool // only warnings are printed
	// ToDo, if set, gets the notes on what a new list leaves for the person to do. Notes about many machines are then short.
	ToDo  Printer
	Dirs  localstate.Dirs
	Plane *localstate.Plane
	Key   SigningKey
	// DepotClient returns the command's client for a built-in depot.
	DepotClient func(depot.Location) *depot.Client
	// Follow makes Plane use a view that has just been accepted. Choose also changes the person's decisions.
	Follow func(*teamdir.View) error
	Choose func(v *teamdir.View, change func(*localstate.TeamChoice)) error
	// BeforeEdit returns an error if this computer must sign nothing for the team. It can be nil.
	BeforeEdit func(context.Context) error
	// LastRead caches the directory for the editors of one command. It can be nil.
	LastRead *atomic.Pointer[teamdir.Accepted]
	// PrefersGit keeps the directory of a new or upgraded team out of the depot.
	PrefersGit bool
	// NoKeyBackup declines the key backup of a new team.
	NoKeyBackup bool
}

// toDo returns the printer for what the person must still do.
func (s Session) toDo() Printer {
	if s.ToDo != nil {
		return s.ToDo
	}
	return s.Printer
}

// noteToCommit prints a reminder to commit files, unless the depot carries the directory.
func (s Session) noteToCommit(format string, args ...any) {
	if !s.Quiet && !s.Plane.Team().Mode().InDepot() {
		s.Notef(format, args...)
	}
}

// WithGit returns a part of a message that only a team with git needs, or "".
func WithGit(v *teamdir.View, text string) string {
	if v.Mode().InDepot() {
		return ""
	}
	return text
}
