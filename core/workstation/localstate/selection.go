package localstate

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/teamdir"
)

// PlaneSelection says which plane a command should use, as given by flags, variables and configuration.
type PlaneSelection struct {
	URL                string // "" selects the plane of the last login
	CAPin              string // of its root certificate, or ""
	HasAutomationToken bool   // the caller has an automation token, and needs no login
}

// Open is like Dirs.OpenPlane. With a pin, it also fetches the root certificate of a plane that this workstation does not know.
func (s PlaneSelection) Open(ctx context.Context, d Dirs) (*Plane, error) {
	if s.CAPin != "" {
		return d.openPlaneWithPin(ctx, s.URL, s.CAPin, s.HasAutomationToken)
	}
	p, err := d.OpenPlane(s.URL)
	if errors.Is(err, ErrNoPlane) && s.HasAutomationToken {
		err = fault.Of(err).
			WithHint("to use the token without a login, set FLEET_PLANE to the plane's URL and FLEET_CA_PIN to the pin that planed status prints")
	}
	return p, err
}

// WithTeamDefaults fills in a missing URL and CA pin from the team's settings. It uses the team's pin only if the user has not
// logged in to that plane, because only fleet login may replace the root certificate of an existing login.
func (s PlaneSelection) WithTeamDefaults(d Dirs, v *teamdir.View) (PlaneSelection, error) {
	if v.Settings == nil {
		return s, fault.New(fault.Refused, "team_invalid", "the team's directory %s does not specify a plane", v.Dir).
			WithSteps(remedy.Fix("update your copy of the directory, or ask an administrator to run", "team", "save", "--all"))
	}

	url, err := NormalizeURL(cmp.Or(s.URL, v.Settings.PlaneURL))
	if err != nil {
		return s, err
	}

	s.URL = url
	known, err := d.OpenPlane(url)
	if url == v.Settings.PlaneURL && (err != nil || known.Login().Person() == "") {
		s.CAPin = cmp.Or(s.CAPin, v.Settings.PlaneCAPin)
	}

	return s, nil
}

// CommandState holds the state that all Plane values in one command share. It is safe for concurrent use.
type CommandState struct {
	linkStoresByPlaneDir   sync.Map // a *linkStore for each directory of a plane
	planeWithQueuedChanges atomic.Pointer[Plane]
}

// Attach makes p use the shared cache of links, and report its pending team changes to PlaneWithQueuedChanges. Call it before other
// goroutines use p.
func (s *CommandState) Attach(p *Plane) {
	if p.noStateErr != nil || p.sharedLinkCache != nil {
		return
	}
	store, _ := s.linkStoresByPlaneDir.LoadOrStore(p.dir, new(linkStore))
	p.sharedLinkCache = store.(*linkStore)
	p.team.planeWithQueuedChanges = &s.planeWithQueuedChanges
}

// PlaneWithQueuedChanges returns the plane for which this command queued changes for the team, or nil.
func (s *CommandState) PlaneWithQueuedChanges() *Plane { return s.planeWithQueuedChanges.Load() }
