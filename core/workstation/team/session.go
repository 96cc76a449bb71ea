package team

import (
	"context"
	"sync/atomic"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Printer prints messages for the user.
type Printer interface {
	Notef(format string, args ...any)
}

// SigningKey is the user's SSH key. It can sign again after Close.
type SigningKey interface {
	teamlist.SigningKey
	Close()
}

// Deps holds what the functions in this package need from the running command: the plane, local state, the user's
// signing key and a Printer.
type Deps struct {
	Printer
	Quiet      bool // only warnings are printed
	IsBrief    bool // shortens messages that list many machines
	Dirs       localstate.Dirs
	Plane      *localstate.Plane
	SigningKey SigningKey
	// DepotClient returns the command's client for a built-in depot.
	DepotClient func(depot.Location) *depot.Client
	// ApplyView updates Plane's links and keys from a newly accepted view. UpdateTeamSettings does the same, and also edits
	// the user's stored settings for the team.
	ApplyView          func(*teamdir.View) error
	UpdateTeamSettings func(v *teamdir.View, change func(*localstate.TeamSettings)) error
	// CheckBeforeSigning, if not nil, is called at the start of OpenSigningEditor. It returns an error if this workstation
	// must not sign anything, for example because it has missed a member list.
	CheckBeforeSigning func(context.Context) error
	// AcceptedCache caches the directory for the editors of one command. It can be nil.
	AcceptedCache *atomic.Pointer[teamdir.AcceptedState]
	// PrefersGit makes a new or upgraded team share its directory through git instead of the depot.
	PrefersGit bool
	// DefersRecoveryAdvice keeps a sync from printing the recovery command, for a command that ends with RecoveryFollowUps.
	DefersRecoveryAdvice bool
	// NoKeyBackup turns off the key backup when creating a team.
	NoKeyBackup bool
}

// remindToCommit prints a reminder to commit files, if the team shares its directory through git.
func (deps Deps) remindToCommit(format string, args ...any) {
	if !deps.Quiet && !deps.Plane.Team().Mode().InDepot() {
		deps.Notef(format, args...)
	}
}

// TextIfGit returns text if the team shares its directory through git, and "" if it uses the depot.
func TextIfGit(v *teamdir.View, text string) string {
	if v.Mode().InDepot() {
		return ""
	}
	return text
}
