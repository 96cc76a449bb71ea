package localcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

func hostCommand() *command.Command {
	return &command.Command{Name: "host", Summary: "manage links: the SSH destinations of machines, kept on this computer",
		Sub: []*command.Command{
			{Name: "ls", Mux: command.Mux{Begins: command.BeginsWithOutput},
				Summary: "list the links", Flags: command.JSONFlags(true), Run: hostList},
			{Name: "unlink", Args: "MACHINE", Summary: "remove a link", Min: 1, Max: 1, Run: hostUnlink},
			{Name: "export", Summary: "print all links as one JSON document", Run: hostExport},
			{Name: "import", Args: "[FILE|-]", Summary: "add the links of an exported document; existing links stay", Max: 1,
				Help: "Import links only from people you trust, because the SSH options in a link can run programs. The document contains no host keys; pin them with fleet trust.", Run: hostImport},
		}}
}

// LinksDoc is the JSON document with the schema fleet.links/v1.
type LinksDoc struct {
	Schema string          `json:"schema"`
	Plane  string          `json:"plane"`
	Links  []operator.Link `json:"links"`
}

func links(c *command.Call) (*operator.Plane, []operator.Link, error) {
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return nil, nil, err
	}
	l, err := p.Links()
	return p, l, err
}

func hostList(_ context.Context, c *command.Call) error {
	p, all, err := links(c)
	if err != nil {
		return err
	}
	switch {
	case c.JSONLines:
		for _, l := range all {
			line := struct {
				Schema string `json:"schema"`
				operator.Link
			}{wire.SchemaLink, l}
			if err := c.Print(line); err != nil {
				return err
			}
		}
		return nil
	case c.JSON:
		return c.Print(LinksDoc{wire.SchemaLinks, p.URL(), all})
	}
	if len(all) == 0 {
		c.Notef("no links; fleet install and fleet host link create them")
		return nil
	}
	if err := LinkGrid(all, time.Now()).Write(view.ScreenOf(c)); err != nil {
		return err
	}
	for _, l := range all {
		if l.Last == "host_key_changed" {
			c.Notef("hint: the host key of %s changed; to see and pin the new key:\n      fleet trust %s", l.Name, command.Quote(append([]string{l.Host}, l.SSHArgs...)...))
		}
	}
	return nil
}

func LinkGrid(all []operator.Link, now time.Time) *view.Grid {
	g := &view.Grid{Head: []string{"NAME", "HOST", "LAST", "WHEN", "MACHINE"}, Flex: []int{0, 1, 4}}
	for _, l := range all {
		when, sh := "-", view.Bad
		if at, err := time.Parse(time.RFC3339Nano, string(l.At)); err == nil {
			when = printable.Age(now.Sub(at))
		}
		if l.Last == "ok" || l.Last == "" {
			sh = view.Good
		}
		g.Add(view.Cell{Text: l.Name}, view.Cell{Text: l.Host}, view.Cell{Text: l.Last, Shade: sh}, view.Cell{Text: when}, view.Cell{Text: l.Machine})
	}
	return g
}

func hostUnlink(ctx context.Context, c *command.Call) error {
	if err := fanout.CheckWord(c.Arg(0)); err != nil {
		return err
	}
	p, all, err := links(c)
	if err != nil {
		return err
	}
	l, found, err := operator.FindLink(all, c.Arg(0), true)
	if err != nil {
		return err
	}
	if !found {
		return fault.New(fault.NotFound, "no_destination", "no SSH destination is known for %q", c.Arg(0))
	}
	_, err = p.RemoveLink(ctx, l.Machine)
	return err
}

// hostExport prints the links. It omits each link's last connection result, which is meaningless on another
// computer.
func hostExport(_ context.Context, c *command.Call) error {
	p, all, err := links(c)
	if err != nil {
		return err
	}
	for i := range all {
		all[i].Last, all[i].At = "", ""
	}
	return command.WriteJSON(c.Stdout.Raw(), LinksDoc{wire.SchemaLinks, p.URL(), all}, true)
}

// maxImport is the maximum size of an imported document, in bytes.
const maxImport = 64 << 20

func hostImport(ctx context.Context, c *command.Call) error {
	in := c.Input()
	if name := c.Arg(0); name != "" && name != "-" {
		f, err := textfile.Open(name)
		if err != nil {
			return fmt.Errorf("cannot read links: %w", err)
		}
		defer f.Close()
		in = f
	}
	b, err := io.ReadAll(io.LimitReader(in, maxImport+1))
	if err != nil {
		return fmt.Errorf("cannot read links: %w", err)
	}
	doc, err := ParseLinks(b)
	if err != nil {
		return err
	}
	p, all, err := links(c)
	if err != nil {
		return err
	}
	urls, err := p.URLs()
	if err != nil {
		return err
	}
	if !slices.Contains(urls.Known, doc.Plane) {
		return fault.Usagef("these links belong to the plane %q", doc.Plane).WithHint("add --plane %s", command.Quote(doc.Plane))
	}
	have := map[string]bool{}
	for _, l := range all {
		have[l.Machine] = true
	}
	given := len(doc.Links)
	added := slices.DeleteFunc(doc.Links, func(l operator.Link) bool { return have[l.Machine] })
	if err := p.SaveLinks(ctx, added); err != nil {
		return err
	}
	c.Notef("%d links imported, %d existed already", len(added), given-len(added))
	return nil
}

// ParseLinks parses and checks a fleet.links/v1 document.
func ParseLinks(b []byte) (doc LinksDoc, err error) {
	no := func(format string, args ...any) error {
		return fault.Usagef("this is not a %s document: "+format, append([]any{wire.SchemaLinks}, args...)...)
	}
	if len(b) > maxImport {
		return doc, no("it is larger than %d bytes", maxImport)
	}
	dec := json.NewDecoder(bytes.NewReader(textfile.Decode(b)))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&doc); err != nil {
		return doc, no("%s", err)
	}
	if _, err := dec.Token(); err != io.EOF {
		return doc, no("the input has extra data after the JSON value")
	}
	if doc.Schema != wire.SchemaLinks {
		return doc, no("its schema is %q", doc.Schema)
	}
	seen := map[string]bool{}
	for i := range doc.Links {
		l := &doc.Links[i]
		switch {
		case !wire.IsMachineID(l.Machine) || seen[l.Machine]:
			return doc, no("link %d: the machine ID %q is invalid or appears twice", i+1, l.Machine)
		case l.Name != "" && wire.CheckName(l.Name) != nil:
			return doc, no("link %d: %q: %s", i+1, l.Name, wire.ErrName)
		case l.Host == "" || strings.HasPrefix(l.Host, "-") || view.Clean(l.Host) != l.Host:
			return doc, no("link %d: %q is not an SSH destination", i+1, l.Host)
		}
		seen[l.Machine] = true
		l.Last, l.At = "", ""
	}
	return doc, nil
}
