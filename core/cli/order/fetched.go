package order

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/parcel"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/batch/ordering"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// fetchedAtOnce limits the downloads, because each holds an object in memory.
const fetchedAtOnce = 2

// storeFetched runs fleet order output --to.
func (r outputReader) storeFetched(ctx context.Context, c *command.Call, word, dir string) error {
	if r.depot == nil {
		return fault.New(fault.Refused, "no_depot", "--to needs the depot to which the order has uploaded its files").WithHint("fleet help depot")
	}
	finder, err := ordering.OpenFinder(c)
	if err != nil {
		return err
	}
	defer finder.Client.Close()
	found, err := finder.Find(ctx, word)
	if err != nil {
		return err
	}
	started, err := startedOrders(c, found)
	if err != nil {
		return err
	}
	machines, err := finder.Machines(started)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer depot.CollectEarly()()
	source := follow.NewDepot(r.depot, finder)
	ids := map[string]string{}
	namesakes := map[string]int{}
	for _, o := range started {
		ids[o.Machine] = o.ID
		namesakes[o.MachineName]++
	}
	turns := make(chan struct{}, fetchedAtOnce)
	storeOne := func(ctx context.Context, one *fanout.One) (fanout.Outcome, error) {
		turns <- struct{}{}
		defer func() { <-turns }()
		name := one.Name
		if namesakes[name] > 1 || !isPlainName(name) {
			name = one.ID
		}
		if !isPlainName(name) {
			return fanout.Outcome{}, errors.New("the plane has sent an invalid machine ID")
		}
		words, err := storeArchive(ctx, source, one, ids[one.ID], filepath.Join(dir, name))
		return fanout.Outcome{Words: words}, operator.DepotFault(err)
	}
	return fanout.Spec{}.List().Each(ctx, c, machines, storeOne, nil)
}

// isPlainName reports whether a text from the plane can name a directory.
func isPlainName(name string) bool { return wire.IsOrderID(name) }

// storeArchive adds one machine's files to its directory. They appear only after the whole archive has arrived.
func storeArchive(ctx context.Context, source *follow.Depot, one *fanout.One, order, dir string) (words string, err error) {
	if !source.Reaches(one.Machine) {
		return "", fault.New(fault.Refused, "no_address", "this computer does not have the machine's address for orders").
			WithHint("%s\nfleet help host audience", operator.PullHint)
	}
	archive, err := source.Fetched(ctx, one.ID, order)
	if err != nil {
		return "", err
	}
	defer archive.Close()
	unfinished, err := os.MkdirTemp(filepath.Dir(dir), ".fleet-")
	if err != nil {
		return "", err
	}
	defer rmtree.Remove(unfinished)
	contents, err := parcel.Unpack(archive, unfinished, false)
	if errors.Is(err, follow.ErrNotUploaded) {
		return "", fault.New(fault.NotFound, "not_uploaded", "cannot get the files: %w", err).WithHint("only an order with --fetch uploads files; a large upload may need more time")
	}
	if err != nil {
		return "", err
	}
	failed := strings.Join(contents.Failed, "; ")
	if failed != "" && contents.Files == 0 {
		return "", fmt.Errorf("the machine has packed no file: %s", failed)
	}
	differing, err := mergeTree(unfinished, dir)
	if err != nil {
		return "", err
	}
	if len(differing) > 0 {
		return "", fault.New(fault.Refused, wire.CodeConflict, "a file exists already with other content, and stays: %s", view.Names(differing)).
			WithHint("fleet has stored the rest; remove the file, or choose another directory with --to")
	}
	if len(contents.Skipped) > 0 {
		one.Notef("fleet: links and special files were skipped: %s", strings.Join(contents.Skipped, ", "))
	}
	words = fmt.Sprintf("%s in %s", view.Count(contents.Files, "file", "files"), dir)
	if failed != "" {
		return "", fmt.Errorf("the machine could not pack everything: %s; stored %s", failed, words)
	}
	return words, nil
}
