package localstate

import (
	"maps"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/teamdir"
)

// A job that runs only fleet exec must survive a colleague's rename (R56). So a link also answers to its former name,
// until another machine takes that name or a command syncs the team's directory in full.

// formerNamesFile maps those names to machine IDs.
const formerNamesFile = "former-names.json"

// FindByFormerName returns the link that had this name before a colleague renamed its machine. The result has that name.
func (s Links) FindByFormerName(name string) (l Link, found bool) {
	l, found, _ = s.Get(s.machineIDsByFormerName()[name]) // the caller has read the links
	l.MachineName = name
	return l, found
}

func (s Links) machineIDsByFormerName() (names map[string]string) {
	durable.ReadJSON(s.plane.filePath(formerNamesFile), &names) // without the file, only current names work
	return names
}

// ForgetFormerNames makes the links answer only to their current names.
func (s Links) ForgetFormerNames() error { return durable.Remove(s.plane.filePath(formerNamesFile)) }

// saveFormerNames records the names that the links are about to lose to the team's entries.
func (s Links) saveFormerNames(machines []teamdir.Machine) error {
	links, err := s.linkIndex()
	if err != nil {
		return err
	}

	before := s.machineIDsByFormerName()
	names := map[string]string{}
	maps.Copy(names, before)
	for _, m := range machines {
		if name := links.LinksByID[m.ID].MachineName; name != "" && name != m.Name && !m.Deleted {
			names[name] = m.ID
		}
	}

	for _, m := range machines {
		if !m.Deleted {
			delete(names, m.Name)
			delete(names, m.Labels[naming.ReplacedByLabel]) // the successor may be gone already
		}
	}

	if maps.Equal(names, before) {
		return nil
	}
	return writeJSON(s.plane.filePath(formerNamesFile), names)
}
