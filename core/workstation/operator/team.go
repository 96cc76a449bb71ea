package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// A computer keeps what it has accepted of a team's directory in teams/ID of its state. Every command compares
// the directory's stamp with the stored one, and has the directory read again if they differ.
const (
	TeamsDir         = "teams"
	TeamViewFile     = "view.json"     // a teamdir.View; it is written last
	TeamMachinesFile = "machines.json" // a list of teamdir.Machine
	// ChainPrefix begins the names of these files for a team with a chain, because released programs cannot read them.
	ChainPrefix = "chain-"
)

// TeamFile returns the name of one of these files for a team.
func TeamFile(v *teamdir.View, name string) string {
	if v.Mode().HasChain() {
		return ChainPrefix + name
	}
	return name
}

// ReadTeam verifies a team's directory, and stores what this computer accepts of it. "pin" is the pin or the
// fingerprint that confirms the team, or "".
type ReadTeam func(ctx context.Context, c *command.Call, dir, pin string) error

// CallState is what one command knows about teams and links. It is safe for concurrent use.
type CallState struct {
	read ReadTeam
	// LogIn can be set before the command runs.
	LogIn LogIn
	login ownLogin
	moved sync.Once // says that the plane has moved
	ends  sync.Once // says that the token expires soon
	// first is the call that has first connected to the plane. A later one can be silenced, or belong to one machine.
	first atomic.Pointer[command.Call]

	// Carrier can be set before the command runs. While FetchesLate is true, opening a plane does not ask the depot.
	Carrier         Carrier
	FetchesLate     atomic.Bool
	fetched, joined sync.Once
	joinErr         error

	mu      sync.Mutex
	views   map[string]*teamdir.View // by directory
	links   sync.Map                 // a *linkStore for each directory of a plane
	changed *Plane                   // the plane for which the command has noted a change
}

type callStateKey struct{}

// WithTeams returns the context for one command. Without it, a command uses what was accepted earlier.
func WithTeams(ctx context.Context, read ReadTeam) (context.Context, *CallState) {
	call := &CallState{read: read, views: map[string]*teamdir.View{}}
	return context.WithValue(ctx, callStateKey{}, call), call
}

func callStateOf(c *command.Call) *CallState {
	if call, found := c.Context().Value(callStateKey{}).(*CallState); found {
		return call
	}
	return &CallState{views: map[string]*teamdir.View{}}
}

// Changed returns the plane for which the command has changed something that its team shares, or nil.
func (t *CallState) Changed() *Plane {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// view returns what this computer accepts of a directory. It looks at the directory once for each command.
func (t *CallState) view(c *command.Call, g Globals, dir string) (*teamdir.View, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v := t.views[dir]; v != nil {
		return v, nil
	}
	d := DirsOf(c.Getenv)
	v, err := d.TeamAt(dir)
	if err != nil {
		return nil, err
	}
	if err := g.CheckTeamPin(); err != nil {
		return nil, err
	}
	if t.read != nil && (v == nil || v.Stamp != teamdir.Stamp(dir) || g.TeamPin != "" && g.TeamPin != v.Anchor) {
		if err := t.read(c.Context(), c, dir, cmp.Or(g.TeamPin, g.TeamAdmin)); err != nil {
			return nil, err
		}
		if v, err = d.TeamAt(dir); err != nil {
			return nil, err
		}
		NoteTeamProblems(c, v)
	}
	if v == nil {
		return nil, fmt.Errorf("this computer has not read the team's directory %s", dir)
	}
	t.views[dir] = v
	return v, nil
}

// CheckTeamPin refuses a malformed --team-pin. A computer that knows the team would otherwise go on with its earlier pin.
func (g Globals) CheckTeamPin() error {
	if g.TeamPin != "" && !teamlist.Digest(g.TeamPin).Valid() {
		return fault.Usagef("--team-pin must be sha256: and 64 hexadecimal digits, not %q", g.TeamPin)
	}
	return nil
}

// NoteTeamProblems tells the person that files of a directory were refused. v can be nil.
func NoteTeamProblems(c *command.Call, v *teamdir.View) {
	if v == nil || len(v.Problems) == 0 || c.WantsJSON() {
		return
	}
	c.Notef("fleet: ignoring a change in %s: %s", v.Dir, v.Problems[0])
	if len(v.Problems) > 1 {
		c.Notef("fleet: fleet team status shows %d more", len(v.Problems)-1)
	}
}

// TeamState returns the directory that holds what this computer has accepted of a team. It creates the directory.
func (d Dirs) TeamState(id string) (string, error) {
	teams, err := d.stateFile(TeamsDir)
	if err != nil {
		return "", err
	}
	return d.private(filepath.Join(teams, id))
}

// TeamAt returns the team that this computer has last read in a directory, or nil.
func (d Dirs) TeamAt(dir string) (*teamdir.View, error) {
	teams, err := d.stateFile(TeamsDir)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(teams)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}
	for _, e := range entries {
		var v teamdir.View
		file := filepath.Join(teams, e.Name(), ChainPrefix+TeamViewFile)
		if !Exists(file) {
			file = filepath.Join(teams, e.Name(), TeamViewFile)
		}
		if err := durable.ReadJSON(file, &v); err != nil {
			return nil, err
		}
		if v.Dir == dir {
			return &v, nil
		}
	}
	return nil, nil
}

// TeamDir returns the absolute form of a directory that the person has named.
func TeamDir(c *command.Call, typed string) (string, error) { return filepath.Abs(c.File(typed)) }

// planeOfTeam returns the plane of the team that --team names. If --plane names another plane, that plane has no team.
func planeOfTeam(c *command.Call, g Globals) (*Plane, error) {
	dir, err := TeamDir(c, g.Team)
	if err != nil {
		return nil, err
	}
	call := callStateOf(c)
	v, err := call.view(c, g, dir)
	if err != nil {
		return nil, err
	}
	p, err := OpenTeamPlane(c, g, v)
	if err != nil {
		return nil, err
	}
	urls, err := p.URLs()
	if err != nil || !slices.Contains(urls.Known, v.Settings.Plane) {
		return p, err
	}
	return p, p.followAndFetch(c, call, v)
}

// OpenTeamPlane returns the plane that the flags select, with the team's plane as the default. The team's pin applies
// only without a login, because only fleet login replaces the root of a login.
func OpenTeamPlane(c *command.Call, g Globals, v *teamdir.View) (*Plane, error) {
	if v.Settings == nil {
		return nil, fault.New(fault.Refused, "team_invalid", "the team's directory %s does not name a plane", v.Dir).
			WithSteps(remedy.Fix("update your copy of the directory, or ask an administrator to run", "team", "save", "--all"))
	}
	url, err := NormalURL(cmp.Or(g.Plane, v.Settings.Plane))
	if err != nil {
		return nil, err
	}
	g.Plane = url
	known, err := DirsOf(c.Getenv).OpenPlane(url)
	if url == v.Settings.Plane && (err != nil || known.Person() == "") {
		g.CAPin = cmp.Or(g.CAPin, v.Settings.Pin)
	}
	return selectedPlane(c, g)
}

// KnownPlane is like CurrentPlane, but without a team it never contacts the plane.
func KnownPlane(c *command.Call) (*Plane, error) {
	g, err := withJobInvitation(c, GlobalsOf(c))
	if err != nil {
		return nil, err
	}
	if g.Team != "" {
		return planeOfTeam(c, g)
	}
	p, err := DirsOf(c.Getenv).OpenPlane(g.Plane)
	if err != nil {
		return nil, err
	}
	return p, p.followChosenTeam(c)
}

// PlaneWithoutTeam is like CurrentPlane, but reads no team's directory.
func PlaneWithoutTeam(c *command.Call) (*Plane, error) { return selectedPlane(c, GlobalsOf(c)) }

// PlanesOfTeam returns the planes that use the team in a directory. v is that team, or nil.
func (d Dirs) PlanesOfTeam(dir string, v *teamdir.View) ([]*Plane, error) {
	planes, err := d.stateFile("planes")
	if err != nil {
		return nil, err
	}
	entries, _ := os.ReadDir(planes) // a computer without a plane lacks the directory
	var all []*Plane
	for _, e := range entries {
		p := &Plane{dir: filepath.Join(planes, e.Name())}
		choice, err := p.TeamChoice()
		if err != nil {
			return nil, err
		}
		if choice.Dir == dir || v != nil && choice.Team == v.List.Team {
			all = append(all, p)
		}
	}
	return all, nil
}
