package artifact

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

func imagesCommand() *command.Command {
	return &command.Command{
		Name:    "images",
		Summary: "list the team's disk images",
		Help:    "Each file written by fleet image build has its own key and appears in its own row.",
		Flags:   command.ListFlags(),
		Run:     factory.AdaptRun(runImages),
	}
}

const schemaImages = "fleet.images/v1"

// imagesDoc is the JSON document with the schema fleet.images/v1.
type imagesDoc struct {
	Schema string     `json:"schema"`
	Images []imageDoc `json:"images"` // one entry for each disk image
}

type imageDoc struct {
	Name    string    `json:"name"`    // the image's name
	MadeAt  wire.Time `json:"made_at"` // when the image was made
	MadeBy  string    `json:"by"`      // who made the image
	Retired bool      `json:"retired"` // true if the image was retired
}

func runImages(ctx context.Context, c *factory.Call) error {
	p, err := c.Factory.Plane()
	if err != nil {
		return err
	}
	return showImages(ctx, c, p)
}

func showImages(ctx context.Context, c *factory.Call, p *localstate.Plane) error {
	images, err := team.Images(ctx, factory.TeamDeps(c, p, ""))
	if err != nil {
		return err
	}

	doc := imagesDoc{schemaImages, []imageDoc{}}
	grid := &termtable.Grid{Header: []string{"NAME", "MADE", "BY", "STATE"}, TruncatableColumns: []int{0, 2}}
	for _, i := range images {
		state := "in use"
		if i.Retired {
			state = "retired"
		}
		doc.Images = append(doc.Images, imageDoc{i.Name, wire.Time{Time: i.MadeAt}, i.MadeBy, i.Retired})
		grid.Add(termtable.PlainCells(i.Name, i.MadeAt.Local().Format(time.DateTime), i.MadeBy, state)...)
	}

	if c.WantsJSON() {
		return command.PrintJSONList(c.Call, doc, doc.Images)
	}

	if len(images) == 0 {
		c.Notef("no images; create one with: fleet image build NAME")
		return nil
	}

	return grid.Write(termtable.ScreenOf(c.Call))
}
