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
		choice, err := p.Membership().Choice()
		if err != nil {
			return nil, err
		}
		if choice.Dir == dir || (v != nil && choice.Team == v.List.Team) {
			all = append(all, p)
		}
	}
	return all, nil
}
