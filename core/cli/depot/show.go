package depot

import (
	"cmp"
	"context"
	"fmt"
	"path"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

type depotDoc struct {
	Schema string `json:"schema"`
	depot.Location
	ReaderPublicKey string `json:"reader"` // this workstation's public age key
	// Uploads is set only by fleet depot use, for a bucket.
	Uploads s3.UploadMethod `json:"uploads,omitempty"`
	// Usage and KeptUploadFiles are set only by fleet depot show, for a built-in depot that answers.
	Usage           *depot.Usage `json:"usage,omitempty"`
	KeptUploadFiles []keptFiles  `json:"files,omitempty"`
}

// keptFiles describes an upload from this workstation that the depot still has.
type keptFiles struct {
	BatchID   string    `json:"batch"`      // the ID of the batch that the files belong to
	SizeBytes int64     `json:"size_bytes"` // the size of the files in bytes
	KeptUntil wire.Time `json:"until"`      // when the files' download URLs expire
}

const schemaDepot = "fleet.depot/v1"

func showCommand() *command.Command {
	return &command.Command{
		Name:    "show",
		Summary: "show the current depot, its usage, and this workstation's public key",
		Help: `For the built-in depot, fleet first frees the files of batches that do not need a retry. It then
shows how much space each limited key uses, and lists this workstation's remaining uploads. To
free the files of a failed batch, use fleet order cancel. To free output, or files from --fetch,
use fleet order free.

The exit code is 5 if no depot is configured, but 0 if the depot does not respond. To test the
depot, run fleet depot use again.`,
		Flags: command.JSONFlags(false),
		Run:   factory.AdaptRun(runShow),
	}
}

func runShow(ctx context.Context, c *factory.Call) error {
	location, err := c.Factory.DepotLocation()
	if err != nil {
		return err
	}
	if location == nil {
		return fault.New(fault.NotFound, wire.CodeNotFound, "no depot is configured").WithHint("fleet help depot")
	}

	doc := depotDoc{Location: *location}
	if location.Bucket == "" {
		if err := doc.freeFilesAndAddUsage(ctx, c); err != nil {
			c.Notef("fleet: cannot get the depot's usage: %s", err)
		}
	}

	return printDepot(c, doc)
}

func (doc *depotDoc) freeFilesAndAddUsage(ctx context.Context, c *factory.Call) error {
	d, err := c.Factory.OpenDepot(doc.Location)
	if err != nil {
		return err
	}
	defer d.Close()

	c.Factory.SkipLoginOffer()
	if finder, err := batchcmd.OpenFinder(c); err == nil { // a depot can be shown without a login
		ownErr := finder.FreeFinishedUploads(ctx, d, "")
		teamErr := finder.FreeFinishedTeamUploads(ctx, d)
		err := ownErr
		if err == nil {
			err = teamErr
		}
		if err != nil {
			c.Notef("fleet: cannot free files: %s", err)
		}
		for _, u := range finder.Store.Uploads(d) {
			if u.Files != nil {
				doc.KeptUploadFiles = append(doc.KeptUploadFiles, keptFiles{u.BatchID, u.Files.SizeBytes, wire.Time{Time: u.URLsValidUntil}})
			}
		}
	}

	usage, err := c.Factory.DepotUsageAt(ctx, doc.Location)
	if err == nil {
		doc.Usage = &usage
	}

	return err
}

func printDepot(c *factory.Call, doc depotDoc) error {
	key, err := c.Factory.Dirs.LoadOrCreateDepotKey()
	if err != nil {
		return err
	}

	doc.Schema = schemaDepot
	doc.ReaderPublicKey = key.PublicKey()
	if c.WantsJSON() {
		return c.PrintJSON(doc)
	}

	where := doc.URL
	if doc.Bucket != "" {
		where = fmt.Sprintf("s3://%s at %s (%s)", path.Join(doc.Bucket, doc.Prefix), doc.URL, doc.Region)
	}

	_, err = c.Stdout.Printf("depot   %s\npin     %s\nreader  %s\n", where, cmp.Or(doc.Pin, "none"), doc.ReaderPublicKey)
	if doc.Uploads.UsesPut() {
		c.Stdout.Printf("upload  by presigned PUT, so nothing limits the size of a machine's objects\n")
	}

	if u := doc.Usage; u != nil {
		c.Stdout.Printf("used    %s\n", describeSpace(u.SpaceUsage))
		if u.LowOnInodes {
			c.Stdout.Printf("disk    running out of inodes\n")
		}
		for _, share := range u.KeyShares {
			c.Stdout.Printf("share   %s: %s\n", share.HolderName, describeSpace(share.UsageWithDiskLimit()))
		}
	}

	for _, f := range doc.KeptUploadFiles {
		c.Stdout.Printf("files   %s until %s, or until: %s\n",
			printable.Size(f.SizeBytes), f.KeptUntil.DisplayLocal(), command.Quote("fleet", "order", "cancel", f.BatchID))
	}

	return err
}

func describeSpace(s depot.SpaceUsage) string {
	return fmt.Sprintf("%s of %s (%d%%); %s left for files",
		printable.Size(s.UsedBytes), printable.Size(s.LimitBytes), s.UsedPercent(), printable.Size(max(s.FilesLimitBytes-s.UsedBytes, 0)))
}
