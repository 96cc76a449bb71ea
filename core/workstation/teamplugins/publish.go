package teamplugins

import (
	"context"
	"encoding/json"
	"maps"
	"reflect"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Change is a pin that an administrator is about to sign.
type Change struct {
	Pin    plugin.Pin
	Builds plugin.Builds
	// Replaced is the plugin's current pin, or the zero value.
	Replaced teamdir.PluginPin

	archive *depot.ShelfArchive // set by Store.Upload
}

// NewChange compares a pin with the team's present one.
func NewChange(v *teamdir.View, pin plugin.Pin, builds plugin.Builds) *Change {
	c := &Change{Pin: pin, Builds: builds}
	c.Replaced, _ = v.PluginPin(pin.Name())
	switch {
	case c.IsDowngrade():
		c.Pin.DowngradesFrom = c.Replaced.Version
	case c.Replaced.Version == pin.Description.Version: // adding a platform must not stop a downgrade that is under way
		c.Pin.DowngradesFrom = c.Replaced.DowngradesFrom
	}
	return c
}

// IsDowngrade reports whether the team has pinned a higher version.
func (c *Change) IsDowngrade() bool {
	return c.Replaced.Name != "" && artifact.IsNewerPluginVersion(c.Replaced.Version, c.Pin.Description.Version)
}

// ReplacesBuild reports whether the team has pinned another build of the same version for one of the platforms.
func (c *Change) ReplacesBuild() bool {
	for platform, was := range c.Replaced.SHA256ByPlatform {
		if now := c.Pin.SHA256ByPlatform[platform]; now != "" && now != was {
			return c.Replaced.Version == c.Pin.Description.Version
		}
	}
	return false
}

// DroppedPlatforms returns the platforms that have a build only in the current pin, sorted.
func (c *Change) DroppedPlatforms() (dropped []string) {
	for _, platform := range (plugin.Pin{SHA256ByPlatform: c.Replaced.SHA256ByPlatform}).Platforms() {
		if c.Pin.SHA256ByPlatform[platform] == "" {
			dropped = append(dropped, platform)
		}
	}
	return dropped
}

// CheckCount returns an error if the changes would pin more plugins than a machine can have.
func CheckCount(v *teamdir.View, changes []*Change) error {
	names := map[string]bool{}
	for _, pin := range v.PluginPins() {
		names[pin.Name] = true
	}
	for _, c := range changes {
		names[c.Pin.Name()] = true
	}

	maps.DeleteFunc(names, func(name string, _ bool) bool { return !wire.IsMachinePluginName(name) })
	if len(names) > wire.MaxPlugins {
		return fault.New(fault.Refused, artifact.CodeRefused, "too many plugins for one machine: %d (limit %d)", len(names), wire.MaxPlugins).
			WithHint("fleet plugin ls lists them, and fleet plugin rm --team unpins one")
	}
	return nil
}

// IsNeeded reports false if the team already has this pin, and colleagues can get its builds.
func (s Store) IsNeeded(ctx context.Context, c *Change) bool {
	present, isPinned := Find(s.Team, c.Pin.Name())
	if !isPinned || !maps.Equal(present.SHA256ByPlatform, c.Pin.SHA256ByPlatform) {
		return true
	}
	if s.Depot == nil {
		return false
	}

	_, err := s.Fetch(ctx, present)
	return err != nil
}

// Upload stores the builds of the changes, and prunes old builds of the same plugins. The team must have a depot.
func (s Store) Upload(ctx context.Context, reservation depot.Reservation, changes []*Change) (err error) {
	for _, c := range changes {
		if err := s.pruneBeforeReplacing(ctx, reservation, c.Pin.Name()); err != nil {
			return localstate.WrapDepotError(err)
		}
		if c.archive, err = s.upload(ctx, reservation, c.Builds); err != nil {
			return err
		}
	}
	return nil
}

// Sign writes the changes' pins. It fails if one of the pins that they replace has changed since NewChange (invariant 4).
func Sign(w teamdir.Writer, changes []*Change) error {
	v := &w.Accepted.View
	var pins []teamdir.PluginPin
	for _, c := range changes {
		if present, _ := v.PluginPin(c.Pin.Name()); !reflect.DeepEqual(present, c.Replaced) {
			return fault.New(fault.Refused, wire.CodeConflict, "a colleague just changed the pin of %s; nothing was pinned", c.Pin.Name()).
				WithHint("check it with fleet plugin ls, and run this command again if you still need to")
		}

		pin, err := c.signedForm(v)
		if err != nil {
			return err
		}
		pins = append(pins, pin)
	}
	return w.PinPlugins(pins)
}

func (c *Change) signedForm(v *teamdir.View) (pin teamdir.PluginPin, err error) {
	description, err := json.Marshal(c.Pin.Description)
	if err != nil {
		return pin, err
	}

	pin = teamdir.PluginPin{Name: c.Pin.Name(), Version: c.Pin.Description.Version, Description: string(description),
		SHA256ByPlatform: c.Pin.SHA256ByPlatform, DowngradesFrom: c.Pin.DowngradesFrom}
	if c.archive != nil {
		pin.SealedArchive, err = sealForTeam(v, c.archive)
	}
	return pin, err
}
