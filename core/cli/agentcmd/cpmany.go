package agentcmd

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

// This file splits a `fleet cp` command into individual copies, each with one source and one destination.
// cp.go runs these copies.
//
// With several sources, the destination must be an existing directory, and the sources must have different
// names so that they do not overwrite each other. fleet checks the arguments and the local files before the
// first copy. After that, if a machine refuses one source, the remaining sources are still copied.

var copySpec = fanout.Spec{Does: "copy to it", Linked: true, Trailing: true}

// selectedMachine is a placeholder in copyPlace.machine that stands for each machine matched by a selector. It
// cannot collide with a real machine name.
const selectedMachine = "*"

func runCp(ctx context.Context, c *command.Call, via reach.Reach) error {
	sel, err := copySelection(c)
	if err != nil {
		return err
	}
	sources, dst, err := copyArguments(c, sel != nil)
	if err != nil {
		return err
	}
	if sel == nil {
		doc, err := (&copier{call: c, via: via}).run(ctx, sources, dst)
		if doc != nil && c.WantsJSON() {
			if err := c.Print(doc); err != nil {
				return err
			}
		}
		return err
	}
	machines, err := sel.Machines(ctx, c, via.Find)
	if err != nil {
		return err
	}
	return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
		doc, err := (&copier{call: o.Call, via: via, selected: o.Machine}).run(ctx, sources, dst)
		if doc == nil {
			return remoteExit(err)
		}
		return fanout.Outcome{Document: doc, Words: "copied " + diskSize(doc.Bytes)}, err
	}, nil)
}

// copySelection parses the machine selector. It returns nil if the command line has none.
func copySelection(c *command.Call) (*fanout.Selection, error) {
	filter, err := fanout.Filter(c)
	if err != nil {
		return nil, err
	}
	if c.Bool("all") || filter != (wire.MachineFilter{}) {
		return copySpec.Parse(c)
	}
	for _, name := range []string{"parallel", "max-failed", "dry-run"} {
		if c.Given(name) {
			return nil, fault.Usagef("--%s needs a selector or --all", name)
		}
	}
	return nil, nil
}

// copyArguments parses and checks SRC… and DST. It does not contact any machine.
func copyArguments(c *command.Call, selector bool) (sources []copyPlace, dst copyPlace, err error) {
	last := len(c.Args) - 1
	dst = *ParsePlace(c.Args[last])
	if selector {
		if i := slices.IndexFunc(c.Args[:last], func(word string) bool { return strings.HasPrefix(word, ":") }); i >= 0 {
			return nil, dst, fault.Usagef("cannot copy from %q: a selector chooses only the machines to copy to", c.Args[i]).
				WithHint("name one machine as the source: %s", command.Quote("MACHINE"+c.Args[i]))
		}
		path, ok := strings.CutPrefix(dst.word, ":")
		if !ok {
			return nil, dst, fault.Usagef("with a selector, DST must be :PATH, not %q", dst.word).
				WithHint("to copy to this path on each selected machine, use %s", command.Quote(":"+dst.path))
		}
		dst.Machine, dst.path = selectedMachine, path
	}
	byName := map[string]string{}
	for _, word := range c.Args[:last] {
		src := ParsePlace(word)
		if src.Machine == "" && dst.Machine == "" {
			return nil, dst, fault.Usagef("neither %q nor %q is on a machine", word, dst.word).WithHint("write MACHINE:PATH for a file on a machine")
		}
		if err := checkPlaces(src, &dst, c.Bool("r")); err != nil {
			return nil, dst, err
		}
		if other, taken := byName[src.base()]; taken && src.base() != "." {
			return nil, dst, fault.Usagef("%q and %q would have the same name in %q", other, word, dst.word)
		}
		byName[src.base()], sources = word, append(sources, *src)
	}
	return sources, dst, checkWorkspaceFlag(c)
}

// copier copies all sources to one destination. It connects once to each machine.
type copier struct {
	call     *command.Call
	via      reach.Reach
	selected fanout.Machine
	agents   map[string]copyAgent // keyed by copyPlace.machine
}

// copyAgent is the connection to the agent at the source or the destination.
type copyAgent struct {
	target reach.Target
	client *agentclient.Client
}

// run copies all sources and returns a summary. The summary is nil if the whole copy failed.
func (k *copier) run(ctx context.Context, sources []copyPlace, dst copyPlace) (*wire.Copy, error) {
	k.agents = map[string]copyAgent{}
	defer func() {
		for _, a := range k.agents {
			a.client.Close()
			a.target.Close()
		}
	}()
	c, several, began := k.call, len(sources) > 1, time.Now()
	doc := &wire.Copy{Schema: wire.SchemaCopy, Source: wire.Bytes(sources[0].word), Destination: wire.Bytes(dst.word), Problems: []wire.CopyProblem{}}
	var ready []copyPlace
	for _, src := range sources {
		if err := k.open(ctx, &src); err != nil {
			return nil, err
		}
		if ready = append(ready, src); several {
			doc.Sources = append(doc.Sources, wire.Bytes(src.word))
		}
	}
	if err := k.open(ctx, &dst); err != nil {
		return nil, err
	}
	if several {
		if err := checkDirectory(ctx, dst); err != nil {
			return nil, err
		}
		dst.as = wire.TreeInside
	}
	for _, src := range ready {
		if err := k.add(ctx, doc, src, dst); err != nil {
			return nil, err
		}
	}
	doc.ElapsedS = time.Since(began).Seconds()
	switch copied := doc.Files + doc.Directories + doc.Symlinks; {
	case doc.Failed == 1 && copied == 0: // there was only one file to copy, so report its error instead of a partial copy
		err := agentclient.Refusal(wire.ErrorDetail{Code: doc.Problems[0].Code, Message: doc.Problems[0].Message})
		if c.WantsJSON() {
			return nil, err
		}
		return nil, &command.Exit{Status: fault.Of(err).Exit} // copyRun.trouble has printed the message
	case doc.Failed > 0:
		return doc, fault.New(fault.Partial, "partial", "%d of %d files and directories were not copied", doc.Failed, doc.Failed+copied)
	}
	return doc, nil
}

// add copies one source, and adds the result to doc.
func (k *copier) add(ctx context.Context, doc *wire.Copy, src, dst copyPlace) error {
	for _, p := range []*copyPlace{&src, &dst} {
		if p.Machine != "" {
			id := make([]byte, 16)
			rand.Read(id)
			p.id = hex.EncodeToString(id)
		}
	}
	r := &copyRun{call: k.call, src: &src, dst: &dst, said: map[wire.CopyProblem]bool{}, show: newCopyProgress(k.call)}
	result, err := r.attempts(ctx)
	r.show.done()
	if f := fault.Of(err); f != nil {
		if len(doc.Sources) == 0 || f.Exit != fault.NotFound && f.Exit != fault.Refused && f.Exit != fault.Usage {
			return err
		}
		r.trouble(wire.CopyProblem{Path: wire.Bytes(src.at), Code: f.Code, Message: f.Msg})
	}
	doc.Files += result.Files
	doc.Directories += result.Directories
	doc.Symlinks += result.Links
	doc.Bytes += result.Bytes
	doc.KeptBytes += result.Kept
	doc.Failed += r.failed
	doc.Problems = append(doc.Problems, r.problems[:min(len(r.problems), maxProblems-len(doc.Problems))]...)
	return nil
}

// open connects to the machine that p names, if any, and resolves p's path against the -w workspace.
func (k *copier) open(ctx context.Context, p *copyPlace) (err error) {
	if p.at = p.path; p.Machine == "" {
		return nil
	}
	if _, known := k.agents[p.Machine]; !known {
		m := k.selected
		if p.Machine != selectedMachine {
			if m, err = k.via.Find(ctx, k.call, p.Machine); err != nil {
				return err
			}
		}
		t, err := k.via.Open(ctx, k.call, m)
		if err != nil {
			return err
		}
		k.agents[p.Machine] = copyAgent{t, agentclient.New(t)}
	}
	p.copyAgent = k.agents[p.Machine]
	p.at, err = inWorkspace(ctx, k.call, p.client, p.path)
	return err
}

// checkDirectory returns an error unless dst is a directory, as required for copying several sources.
func checkDirectory(ctx context.Context, dst copyPlace) error {
	if dst.Machine == "" {
		if st, err := os.Stat(dst.path); err == nil && st.IsDir() {
			return nil
		}
	} else if i, err := dst.client.Stat(ctx, dst.at, true); err == nil && i.Type == wire.FileDirectory {
		return nil
	} else if err != nil && fault.Of(err).Code != wire.CodeNotFound {
		return err
	}
	return fault.New(fault.Refused, wire.CodeNotADir, "cannot copy several sources: %q is not a directory", dst.word)
}

// diskSize is like printable.Size, but prints sizes below 1 MiB in B or KiB.
func diskSize(n int64) string {
	switch {
	case n < 1<<10:
		return fmt.Sprintf("%dB", n)
	case n < 1<<20:
		return fmt.Sprintf("%dKiB", n>>10)
	}
	return printable.Size(n)
}
