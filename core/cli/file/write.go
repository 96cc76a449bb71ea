package file

import (
	"cmp"
	"context"
	"strconv"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

type writeOptions struct {
	path       remotePath
	mode       string
	modeSet    bool
	onConflict string
	inPlace    bool
	ifMatch    ifMatchFlag
}

func writeCommand(via reach.Reach) *command.Command {
	var opts writeOptions
	return &command.Command{
		Name:      "write",
		ArgsUsage: "MACHINE:PATH",
		Summary:   "write standard input to a file",
		Help: "An existing file keeps its mode, owner and attributes. If PATH is a symbolic link, fleet writes to its target. With " +
			"--on-conflict merge-json, the input's top-level JSON keys are added to the file, replacing any existing values. If " +
			"either the input or the file is not a JSON object, nothing changes. A file created by merge-json is private. Missing " +
			"directories are created, and are private if the file is.",
		MinArgs: 1, MaxArgs: 1,
		ReadsStdin: true,
		Positional: []*string{&opts.path.raw},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.mode, "mode", "", "set the octal `MODE`").TrackSet(&opts.modeSet),
			command.Choice(&opts.onConflict, "on-conflict", wire.ConflictReplace, "`WHAT` to do if the file exists: replace, merge-json or fail",
				wire.ConflictReplace, wire.ConflictMergeJSON, wire.ConflictFail),
			inPlaceFlag(&opts.inPlace),
			opts.ifMatch.flag(),
			opts.path.workspace.Flag(),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runWrite(ctx, c, via, opts) }),
	}
}

// inPlaceFlag returns --in-place for the commands that write files.
func inPlaceFlag(value *bool) command.Flag {
	return command.Bool(value, "in-place", "write into an existing file, such as a bind-mounted one, instead of replacing it; not atomic")
}

func (opts *writeOptions) check(c *command.Call) error {
	if err := opts.path.check(false); err != nil {
		return err
	}
	if opts.inPlace && opts.onConflict != wire.ConflictReplace {
		return fault.Usagef("cannot use --in-place with --on-conflict %s", opts.onConflict)
	}

	if opts.modeSet {
		mode, err := strconv.ParseUint(opts.mode, 8, 16)
		if err != nil || mode > 0o7777 {
			return fault.Usagef("--mode must be an octal mode such as 0644, not %q", opts.mode)
		}
	}

	return cmp.Or(opts.ifMatch.check(), opts.path.checkPathNotEmpty(c))
}

func runWrite(ctx context.Context, c *factory.Call, via reach.Reach, opts writeOptions) error {
	if err := opts.check(c.Call); err != nil {
		return err
	}

	agent, path, err := opts.path.connectAndResolve(ctx, c, via)
	if err != nil {
		return err
	}
	defer agent.Close()

	put := agentclient.WriteOptions{Mode: opts.mode, OnConflict: opts.onConflict, IfMatch: opts.ifMatch.etag, CreateParents: true}
	if opts.inPlace {
		put.OnConflict = wire.ConflictInPlace
	}

	info, err := agent.WriteFile(ctx, path, put, c.InterruptibleStdin())
	return c.PrintResult(agent.MachineCall.WithIDAndName(info), err, nil)
}
