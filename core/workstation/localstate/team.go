package localstate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// The files in teams/ID of the state directory cache what this workstation has accepted from a team's directory. A
// command compares the directory's teamdir.DirStamp with the cached one, and verifies the directory again only if they
// differ.
const (
	TeamsDir         = "teams"
	TeamViewFile     = "view.json"     // a teamdir.View; it is written last
	TeamMachinesFile = "machines.json" // a list of teamdir.Machine
	// ChainPrefix is prepended to these file names for a team whose member lists form a chain. Older versions of fleet
	// cannot parse that state, so it must not be in the files that they read.
	ChainPrefix = "chain-"
)

// TeamFileName returns the name of a state file such as TeamViewFile for this team, adding ChainPrefix if needed.
func TeamFileName(v *teamdir.View, name string) string {
	if v.Mode().HasChain() {
		return ChainPrefix + name
	}
	return name
}

// TeamStateDir returns the path of this workstation's private state for a team, creating the directory if needed.
func (d Dirs) TeamStateDir(id string) (string, error) {
	teams, err := d.stateFile(TeamsDir)
	if err != nil {
		return "", err
	}
	return d.ensurePrivateDir(filepath.Join(teams, id))
}

// CachedTeamView returns the stored view of the team that this workstation last read from "dir", or nil.
func (d Dirs) CachedTeamView(dir string) (*teamdir.View, error) {
	teams, err := d.stateFile(TeamsDir)
	if err != nil {
		return nil, err
	}

	entries, err := os.ReadDir(teams)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}

	for _, e := range entries {
		if e.Type().IsRegular() {
			continue // such as .DS_Store
		}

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

// PlanesOfTeam returns the planes that use the team in "dir". If v is not nil, it also returns those that use the same
// team from another path.
func (d Dirs) PlanesOfTeam(dir string, v *teamdir.View) ([]*Plane, error) {
	planes, err := d.stateFile("planes")
	if err != nil {
		return nil, err
	}

	entries, _ := os.ReadDir(planes) // the directory does not exist until a plane is first used
	var all []*Plane
	for _, e := range entries {
		if e.Type().IsRegular() {
			continue // such as .DS_Store
		}
		p := &Plane{dir: filepath.Join(planes, e.Name())}
		choice, err := p.Membership().Settings()
		if err != nil {
			return nil, err
		}
		isSameTeam := v != nil && choice.TeamID == v.MemberList.TeamID
		if choice.Dir == dir || isSameTeam {
			all = append(all, p)
		}
	}

	return all, nil
}
