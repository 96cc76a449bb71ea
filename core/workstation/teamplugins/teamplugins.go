// Package teamplugins gives a team one set of plugins. An administrator pins each plugin's builds in the team's directory, and
// stores them in the depot. Colleagues fetch them from there.
//
// # Invariants (R40)
//
//  1. Only a pin decides which bytes are a team's plugin. The depot can withhold a build, but cannot change one.
//  2. Fetching runs nothing, and stores nothing. The caller asks the user before it passes the result to plugin.Catalog.InstallPinned.
//  3. A pin is signed only after its builds are in the depot, if the team has one. A crash in between leaves unused objects, which a
//     later pin prunes.
//  4. A pin permits a downgrade only from the version that the administrator saw and agreed to replace.
//  5. No pin, however malformed, makes another command fail, unless that command puts plugins on a machine.
//
// Package teamdir decides which pins count, and package plugin which builds run and go to machines.
//
// # Format
//
// One plugin's builds are a tar archive in a depot.ShelfArchive, as a release's files are. Its objects are named
// plugins/KIND-NAME/RANDOM.PIECE. The pin holds the archive's key, encrypted for the team's key, which limited keys never get.
//
// The package never prompts or prints.
package teamplugins

import (
	"path/filepath"

	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
	"fleet.example/fleet/plugins/sdk"
)

// Pins returns the team's pins, sorted by name. It skips those with an invalid description (invariant 5). v can be nil.
func Pins(v *teamdir.View) (pins []plugin.Pin) {
	for _, signed := range v.PluginPins() {
		d, err := sdk.ParseDescription([]byte(signed.Description))
		pin := plugin.Pin{Description: d, SHA256ByPlatform: signed.SHA256ByPlatform, DowngradesFrom: signed.DowngradesFrom}
		if err == nil && pin.Name() == signed.Name && d.Version == signed.Version {
			pins = append(pins, pin)
		}
	}
	return pins
}

// Find returns the team's pin of the plugin with this KIND-NAME.
func Find(v *teamdir.View, name string) (plugin.Pin, bool) {
	for _, pin := range Pins(v) {
		if pin.Name() == name {
			return pin, true
		}
	}
	return plugin.Pin{}, false
}

// ForCatalog returns the argument of plugin.Catalog.UseTeam. v can be nil. Each team has its own builds, because a workstation can
// serve teams that pin different versions.
func ForCatalog(stateDir string, v *teamdir.View) plugin.Team {
	if v == nil {
		return plugin.Team{}
	}
	return plugin.Team{Pins: Pins(v), Dir: filepath.Join(stateDir, localstate.TeamsDir, v.MemberList.TeamID, "plugins")}
}

// SignerName returns the name of the administrator who signed a pin of the team.
func SignerName(v *teamdir.View, pin plugin.Pin) string {
	signed, _ := v.PluginPin(pin.Name())
	return v.SignerName(signed.Signer)
}
