package factory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// teamViews has what the command has accepted of each team's directory.
type teamViews struct {
	mu       sync.Mutex
	byDir    map[string]*teamdir.View
	lastRead atomic.Pointer[teamdir.AcceptedState] // see team.Deps.AcceptedCache
}

// teamView returns what this workstation accepts of a directory. It looks at the directory once for each command.
func (f *Factory) teamView(dir string) (*teamdir.View, error) {
	f.teamViews.mu.Lock()
	defer f.teamViews.mu.Unlock()

	if v := f.teamViews.byDir[dir]; v != nil {
		return v, nil
	}

	v, err := f.Dirs.CachedTeamView(dir)
	if err != nil {
		return nil, err
	}

	if err := f.globals.CheckTeamPinFormat(); err != nil {
		return nil, err
	}

	if v.Mode().InDepot() && f.Dirs.TeamRefreshTimes(v).IsDue() { // another command's check must not vouch for this view later
		f.teamSync.namesWereStale.Store(true)
	}

	if f.isTeamUnverified(v) || v.DirStamp != teamdir.DirStamp(dir) {
		err := team.AcceptDir(f.rootCall.Context(), f.Dirs, dir, cmp.Or(f.globals.TeamPin, f.globals.TeamAdminFingerprint))
		if !f.isTeamUnverified(v) {
			err = f.ignoreUnwritableState(v, err)
		}
		if err != nil {
			return nil, err
		}

		before := v
		if v, err = f.Dirs.CachedTeamView(dir); err != nil {
			return nil, err
		}

		// A name check changes the directory unasked, and must not make a quiet job repeat old problems.
		isOld := before.Mode().InDepot() && v != nil && slices.Equal(before.Problems, v.Problems)
		if !isOld {
			WarnTeamProblems(f.rootCall.Call, v)
		}
	}

	if v == nil {
		return nil, fmt.Errorf("this workstation has not read the team's directory %s", dir)
	}

	f.teamViews.byDir[dir] = v
	return v, nil
}

// isTeamUnverified reports whether this workstation has not verified the team yet, or verified it with a different pin
// than --team-pin.
func (f *Factory) isTeamUnverified(v *teamdir.View) bool {
	if v == nil {
		return true
	}
	return f.globals.TeamPin != "" && f.globals.TeamPin != v.TrustAnchor
}

// WarnTeamProblems tells the user that files of a directory were refused. v can be nil.
func WarnTeamProblems(c *command.Call, v *teamdir.View) {
	if v == nil || len(v.Problems) == 0 || c.WantsJSON() {
		return
	}
	c.Notef("fleet: ignoring a change in %s: %s", v.Dir, v.Problems[0])
	if hint := teamdir.ProblemHint(v.Problems[0]); hint != "" {
		c.Notef("hint: %s", hint)
	}
	if len(v.Problems) > 1 {
		c.Notef("fleet: fleet team status shows %d more", len(v.Problems)-1)
	}
}

// UseTeamView makes the rest of the command use a view that it has just stored.
func (f *Factory) UseTeamView(p *localstate.Plane, v *teamdir.View) error {
	f.teamViews.mu.Lock()
	f.teamViews.byDir[v.Dir] = v
	f.teamViews.mu.Unlock()
	f.commandState.Attach(p)
	return p.Membership().SetTeamAndMerge(f.rootCall.Context(), f.Dirs, v)
}

// UpdateTeamSettings is like UseTeamView, and first changes the user's decisions about the team.
func (f *Factory) UpdateTeamSettings(p *localstate.Plane, v *teamdir.View, change func(*localstate.TeamSettings)) error {
	if err := p.Membership().UpdateSettings(f.rootCall.Context(), change); err != nil {
		return err
	}
	return f.UseTeamView(p, v)
}

// QueueTeamChange queues a change for the team. It does nothing if there is no plane, so that commands that work without
// one can call it.
func (f *Factory) QueueTeamChange(change localstate.TeamChange) error {
	p, err := f.planeWithoutRootFetch()
	if errors.Is(err, localstate.ErrNoPlane) {
		return nil
	}
	if err != nil {
		return err
	}
	return p.TeamChangeQueue().Queue(change)
}

// TeamDeps returns what package team needs of a command. It prints through c. "signKey" is the value of --sign-key.
func TeamDeps(c *Call, p *localstate.Plane, signKey string) team.Deps {
	f := c.Factory
	return f.teamDeps(c.Call, p, f.Identity.signingKey(p, signKey))
}

func (f *Factory) teamDeps(c *command.Call, p *localstate.Plane, key *keyring.Source) team.Deps {
	return team.Deps{
		Printer:     c,
		Quiet:       c.WantsJSON(),
		Dirs:        f.Dirs,
		Plane:       p,
		SigningKey:  &touchPromptKey{keyring.Key{Call: c, Plane: p, Source: key}},
		DepotClient: f.DepotClient,
		ApplyView:   func(v *teamdir.View) error { return f.UseTeamView(p, v) },
		UpdateTeamSettings: func(v *teamdir.View, change func(*localstate.TeamSettings)) error {
			return f.UpdateTeamSettings(p, v, change)
		},
		DefersRecoveryAdvice: f.DefersRecoveryAdvice,
		AcceptedCache:        &f.teamViews.lastRead,
		CheckBeforeSigning:   func(ctx context.Context) error { return f.checkMemberListBeforeEdit(ctx, p) },
	}
}

// depotKeyTeamDeps returns a session with the key that the command shows to the depot.
func (f *Factory) depotKeyTeamDeps(p *localstate.Plane) team.Deps {
	return f.teamDeps(f.rootCall.Call, p, f.Identity.depotPassKey(p))
}

// touchPromptKey asks for each touch of a security key.
type touchPromptKey struct{ keyring.Key }

func (k *touchPromptKey) Sign(message []byte, namespace string) ([]byte, error) {
	touch, err := k.NeedsTouch()
	if err != nil {
		return nil, err
	}
	if touch {
		k.Call.Notef("touch your security key to sign for the team")
	}
	return k.Key.Sign(message, namespace)
}
