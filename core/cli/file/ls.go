package file

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/lookup"
)

type lsOptions struct {
	path            remotePath
	directoryItself bool
}

// maxJSONEntries is the maximum number of directory entries that --json can list. They are all held in memory.
const maxJSONEntries = 1 << 20

// maxSortedEntries limits how many directory entries are sorted. A longer listing is printed unsorted as it arrives.
const maxSortedEntries = 20_000

// maxJSONBytes and maxSortedBytes limit the memory, in bytes, for a --json listing and for a sorted listing. Limiting
// the number of entries is not enough, because a compromised machine can send very long names.
const (
	maxJSONBytes   = 512 << 20
	maxSortedBytes = 64 << 20
)

func lsCommand(via reach.Reach) *command.Command {
	var opts lsOptions
	return &command.Command{
		Name:      "ls",
		ArgsUsage: "MACHINE:[PATH]",
		Summary:   "list a directory, or show the attributes of a file",
		Help:      "With --jsonl, or with " + strconv.Itoa(maxSortedEntries) + " entries or more, the list is not sorted.",
		MinArgs:   1, MaxArgs: 1,
		Positional: []*string{&opts.path.raw},
		Flags: command.ListFlags().With(
			command.Bool(&opts.directoryItself, "d", "show the attributes of a directory, not its entries").Alias("directory"),
			opts.path.workspace.Flag(),
		),
		MuxPolicy: command.MuxPolicy{CommitPoint: command.CommitOnOutput},
		Run:       factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runLs(ctx, c, via, opts) }),
	}
}

func runLs(ctx context.Context, c *factory.Call, via reach.Reach, opts lsOptions) error {
	if err := opts.path.check(true); err != nil {
		return err
	}
	agent, path, err := opts.path.connectAndResolve(ctx, c, via)
	if err != nil {
		return err
	}
	defer agent.Close()
	info, err := agent.Stat(ctx, path, !opts.directoryItself)
	if err != nil {
		return err
	}
	if opts.directoryItself || info.Type != wire.FileDirectory {
		if c.WantsJSON() {
			return c.PrintJSON(agent.MachineCall.WithIDAndName(info))
		}
		return printFiles(c.Call, []wire.FileInfo{*info})
	}

	list := &listing{call: c.Call, machine: agent.MachineCall.Machine, unprinted: []wire.FileInfo{}}
	if err := agent.ListDir(ctx, path, list.add); err != nil {
		return err
	}
	if c.JSONLines {
		return nil
	}
	if !list.printedUnsorted {
		slices.SortFunc(list.unprinted, func(a, b wire.FileInfo) int { return strings.Compare(string(a.Name), string(b.Name)) })
	}
	if c.JSON {
		return c.PrintJSON(agent.MachineCall.WithIDAndName(wire.DirListing{Schema: wire.SchemaFiles, Machine: agent.MachineCall.ID,
			Path: info.Path, Files: list.unprinted}))
	}
	return printFiles(c.Call, list.unprinted)
}

// listing collects the entries of a directory.
type listing struct {
	call            *command.Call
	machine         lookup.Machine
	unprinted       []wire.FileInfo // the entries that are not printed yet
	unprintedBytes  int
	printedUnsorted bool
}

// add buffers a directory entry for sorting. It prints immediately with --jsonl, or once there are too many entries to
// sort.
func (l *listing) add(entry wire.FileInfo) error {
	if l.call.JSONLines {
		entry.Schema = wire.SchemaFile
		return l.call.PrintJSON(l.machine.WithIDAndName(entry))
	}

	l.unprinted = append(l.unprinted, entry)
	l.unprintedBytes += estimateMemory(entry)
	if len(l.unprinted) > maxJSONEntries || l.unprintedBytes > maxJSONBytes {
		return fault.New(fault.Failure, wire.CodeTooLarge, "the directory has more than %d entries, or its listing is too large", maxJSONEntries).
			WithHint("use --jsonl")
	}
	hasRoom := len(l.unprinted) < maxSortedEntries && l.unprintedBytes < maxSortedBytes
	if l.call.JSON || hasRoom {
		return nil
	}

	err := printFiles(l.call, l.unprinted)
	l.unprinted = nil
	l.unprintedBytes = 0
	l.printedUnsorted = true
	return err
}

// estimateMemory estimates the memory of an entry, in bytes.
func estimateMemory(i wire.FileInfo) int {
	return 256 + len(i.Schema) + len(i.Name) + len(i.Path) + len(i.Type) + len(i.Mode) + len(i.LinkTarget) + len(i.ETag) + len(i.User) + len(i.Group)
}

func printFiles(c *command.Call, list []wire.FileInfo) error {
	if len(list) == 0 {
		return nil
	}

	g := &termtable.Grid{Header: []string{"MODE", "OWNER", "SIZE", "MODIFIED", "NAME"}, TruncatableColumns: []int{4}}
	for _, i := range list {
		name := string(i.Name)
		shade := termtable.Plain
		switch i.Type {
		case wire.FileDirectory:
			name += "/"
		case wire.FileSymlink:
			name += " -> " + string(i.LinkTarget)
		case wire.FileRegular:
		default:
			shade = termtable.Warning
			name += " (" + i.Type + ")"
		}

		owner := cmp.Or(i.User, strconv.Itoa(i.UID)) + ":" + cmp.Or(i.Group, strconv.Itoa(i.GID))
		g.Add(termtable.Cell{Text: i.Mode}, termtable.Cell{Text: printable.EscapeAndTruncate(owner, 65)}, termtable.Cell{Text: strconv.FormatInt(i.Size, 10)},
			termtable.Cell{Text: i.ModifiedAt.Local().Format(time.DateTime)}, termtable.Cell{Text: name, Shade: shade})
	}

	return g.Write(termtable.ScreenOf(c))
}
