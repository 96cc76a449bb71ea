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

// Selection names a plane.
type Selection struct {
	URL      string // "" selects the plane of the last login
	Pin      string // of its root certificate, or ""
	HasToken bool   // the caller has an automation token, and needs no login
}

// Open is like Dirs.OpenPlane. With a pin, it also fetches the root certificate of a plane that this computer does not know.
func (s Selection) Open(ctx context.Context, d Dirs) (*Plane, error) {
	if s.Pin != "" {
		return d.openPinned(ctx, s.URL, s.Pin, s.HasToken)
	}
	p, err := d.OpenPlane(s.URL)
	if errors.Is(err, ErrNoPlane) && s.HasToken {
		err = fault.Of(err).WithHint("to use the token without a login, set FLEET_PLANE to the plane's URL and FLEET_CA_PIN to the pin that planed status prints")
	}
	return p, err
}

// OrTeam returns the selection with the team's plane as the default. The team's pin applies
// only without a login, because only fleet login replaces the root of a login.
func (s Selection) OrTeam(d Dirs, v *teamdir.View) (Selection, error) {
	if v.Settings == nil {
		return s, fault.New(fault.Refused, "team_invalid", "the team's directory %s does not specify a plane", v.Dir).
			WithSteps(remedy.Fix("update your copy of the directory, or ask an administrator to run", "team", "save", "--all"))
	}
	url, err := NormalURL(cmp.Or(s.URL, v.Settings.Plane))
	if err != nil {
		return s, err
	}
	s.URL = url
	known, err := d.OpenPlane(url)
	if url == v.Settings.Plane && (err != nil || known.Login().Person() == "") {
		s.Pin = cmp.Or(s.Pin, v.Settings.Pin)
	}
	return s, nil
}

// Shared is what all Plane values of one command have in common. It is safe for concurrent use.
type Shared struct {
	links   sync.Map // a *linkStore for each directory of a plane
	changed atomic.Pointer[Plane]
}

// Add makes a plane share its parsed links, and report its changes. Call it before other goroutines use the plane.
func (s *Shared) Add(p *Plane) {
	if p.noState != nil || p.sharedLinks != nil {
		return
	}
	store, _ := s.links.LoadOrStore(p.dir, new(linkStore))
	p.sharedLinks = store.(*linkStore)
	p.team.changed = &s.changed
}

// Changed returns the plane for which the command has changed something that its team shares, or nil.
func (s *Shared) Changed() *Plane { return s.changed.Load() }
