package host

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

func exportCommand() *command.Command {
	return &command.Command{Name: "export", Summary: "print all links as one JSON document", Flags: command.JSONFlags(false), Run: factory.AdaptRun(runExport)}
}

// runExport prints the links. It omits each link's last connection result, which is meaningless on another
// workstation.
func runExport(_ context.Context, c *factory.Call) error {
	plane, links, err := loadLinks(c)
	if err != nil {
		return err
	}
	for i := range links {
		links[i].LastResult, links[i].LastResultAt = "", ""
	}
	return command.WriteJSON(c.Stdout.Raw(), linksDoc{wire.SchemaLinks, plane.URL(), links}, true)
}
