package team

import (
	"context"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/teamdir"
	"sync/atomic"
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
	Dirs  operator.Dirs
	Plane *operator.Plane
	Key   SigningKey
	// Follow makes Plane use a view that has just been accepted. Choose also changes the person's decisions.
	Follow func(*teamdir.View) error
	Choose func(v *teamdir.View, change func(*operator.TeamChoice)) error
	// BeforeEdit returns an error if this computer must sign nothing for the team. It can be nil.
	BeforeEdit func(context.Context) error
	// LastRead spares the editors of one command reading a directory that has not changed. It can be nil.
	LastRead *atomic.Pointer[teamdir.Accepted]
	// PrefersGit keeps the directory of a new or upgraded team out of the depot.
	PrefersGit bool
}

// noteToCommit prints a note about files that a person must bring to the team.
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
