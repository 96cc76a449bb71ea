package host

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/localstate"
)

// maxImportBytes is the maximum size of an imported document, in bytes.
const maxImportBytes = 64 << 20

type importOptions struct {
	file string // "" and "-" mean standard input
}

func importCommand() *command.Command {
	var opts importOptions
	return command.WithJSONDone(&command.Command{
		Name:                  "import",
		ArgsUsage:             "[FILE|-]",
		Summary:               "import links from an exported document, keeping existing links",
		Help:                  "Import links only from users you trust, because a link's SSH options can run programs. The document contains no host keys; pin them with fleet trust.",
		MaxArgs:               1,
		ReadsStdinWithoutArgs: true,
		Positional:            []*string{&opts.file},
		Run:                   factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runImport(ctx, c, opts) }),
	})
}

func runImport(ctx context.Context, c *factory.Call, opts importOptions) error {
	b, err := readImport(c.Call, opts.file)
	if err != nil {
		return fmt.Errorf("cannot read links: %w", err)
	}
	doc, err := parseLinks(b)
	if err != nil {
		return err
	}

	plane, links, err := loadLinks(c)
	if err != nil {
		return err
	}
	urls, err := plane.URLs()
	if err != nil {
		return err
	}
	if !slices.Contains(urls.Known, doc.PlaneURL) {
		return fault.Usagef("these links belong to the plane %q", doc.PlaneURL).WithHint("add --plane %s", command.Quote(doc.PlaneURL))
	}

	added, existed := filterNewLinks(c.Call, links, doc.Links)
	if err := plane.Links().SaveAll(ctx, added); err != nil {
		return err
	}
	c.Notef("%d links imported, %d already existed", len(added), existed)
	return nil
}

// filterNewLinks returns the imported links that would not replace an existing one. An old export may point to a directory
// that now holds a different machine; filterNewLinks skips such links with a message.
func filterNewLinks(c *command.Call, existing, given []localstate.Link) (added []localstate.Link, existed int) {
	linked := map[string]bool{}
	holders := map[[3]string]string{}
	for _, l := range existing {
		linked[l.MachineID] = true
		holders[l.InstallationKey()] = l.MachineID
	}

	for _, l := range given {
		holder, taken := holders[l.InstallationKey()]
		switch {
		case linked[l.MachineID]:
			existed++
		case taken && l.DataDir != "":
			c.Notef("skipped %s: its directory on %s is already linked to machine %s", phrase.MachineNameOrID(l.MachineName, l.MachineID), l.Host, holder)
		default:
			holders[l.InstallationKey()] = l.MachineID
			added = append(added, l)
		}
	}

	return added, existed
}

// readImport reads at most one byte more than maxImportBytes, so that parseLinks notices a document that is too large.
func readImport(c *command.Call, file string) ([]byte, error) {
	in := c.InterruptibleStdin()
	if file != "" && file != "-" {
		f, err := textfile.OpenInterruptible(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	return io.ReadAll(io.LimitReader(in, maxImportBytes+1))
}

// parseLinks parses and checks a fleet.links/v1 document.
func parseLinks(b []byte) (doc linksDoc, err error) {
	invalid := func(format string, args ...any) error {
		return fault.Usagef("this is not a %s document: "+format, append([]any{wire.SchemaLinks}, args...)...)
	}
	if len(b) > maxImportBytes {
		return doc, invalid("it is larger than %d bytes", maxImportBytes)
	}

	dec := json.NewDecoder(bytes.NewReader(textfile.Decode(b)))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&doc); err != nil {
		return doc, invalid("%s", err)
	}

	if _, err := dec.Token(); err != io.EOF {
		return doc, invalid("the input has extra data after the JSON value")
	}
	if doc.Schema != wire.SchemaLinks {
		return doc, invalid("its schema is %q", doc.Schema)
	}

	seen := map[string]bool{}
	for i := range doc.Links {
		l := &doc.Links[i]
		switch {
		case !wire.IsMachineID(l.MachineID) || seen[l.MachineID]:
			return doc, invalid("link %d: the machine ID %q is invalid or appears twice", i+1, l.MachineID)
		case l.MachineName != "" && wire.CheckName(l.MachineName) != nil:
			return doc, invalid("link %d: %q: %s", i+1, l.MachineName, wire.ErrName)
		case l.Host == "" || strings.HasPrefix(l.Host, "-") || phrase.Sanitize(l.Host) != l.Host:
			return doc, invalid("link %d: %q is not an SSH destination", i+1, l.Host)
		}
		seen[l.MachineID] = true
		l.LastResult, l.LastResultAt = "", ""
	}

	return doc, nil
}
