package team

import (
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/operator"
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
}
