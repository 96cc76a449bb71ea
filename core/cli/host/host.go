package host

import (
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate"
)

func hostCommand(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "host",
		Summary: "manage links: the machines' SSH destinations, stored on this workstation",
		Sub:     []*command.Command{linkCommand(b), audienceCommand(b), lsCommand(), unlinkCommand(), exportCommand(), importCommand()},
	}
}

// linksDoc is the JSON document with the schema fleet.links/v1.
type linksDoc struct {
	Schema   string            `json:"schema"`
	PlaneURL string            `json:"plane"` // the plane's URL
	Links    []localstate.Link `json:"links"` // one entry for each linked machine
}

// loadLinks returns the selected plane, and the links to its machines.
func loadLinks(c *factory.Call) (*localstate.Plane, []localstate.Link, error) {
	plane, err := c.Factory.Plane()
	if err != nil {
		return nil, nil, err
	}
	links, err := plane.Links().All()
	return plane, links, err
}
