package file

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
)

type catOptions struct {
	path        remotePath
	offset      int64
	maxBytes    int64
	maxBytesSet bool
}

func catCommand(via reach.Reach) *command.Command {
	var opts catOptions
	return &command.Command{
		Name:      "cat",
		ArgsUsage: "MACHINE:PATH",
		Summary:   "print a file",
		Help:      "If the connection drops, fleet reconnects and continues. It fails if the file changes while it is being read. For a log that is only appended to, fleet prints the content that existed at the start.",
		MinArgs:   1, MaxArgs: 1,
		Positional: []*string{&opts.path.raw},
		Flags: command.Flags{
			command.Int(&opts.offset, "from", 0, "start at byte `N`"),
			command.Int(&opts.maxBytes, "bytes", -1, "print at most `N` bytes").TrackSet(&opts.maxBytesSet),
			opts.path.workspace.Flag(),
			command.JSONErrorsFlag(),
		},
		MuxPolicy: command.MuxPolicy{CommitPoint: command.CommitOnSuccess}, // fleet-host prints a large file, because it can resume
		Run:       factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runCat(ctx, c, via, opts) }),
	}
}

func (opts *catOptions) check(c *command.Call) error {
	if err := opts.path.check(false); err != nil {
		return err
	}
	if opts.offset < 0 {
		return fault.Usagef("--from must be at least 0, not %d", opts.offset)
	}
	if opts.maxBytesSet && opts.maxBytes < 0 {
		return fault.Usagef("--bytes must be at least 0, not %d", opts.maxBytes)
	}
	return opts.path.checkPathNotEmpty(c)
}

func runCat(ctx context.Context, c *factory.Call, via reach.Reach, opts catOptions) error {
	if err := opts.check(c.Call); err != nil {
		return err
	}
	agent, path, err := opts.path.connectAndResolve(ctx, c, via)
	if err != nil {
		return err
	}
	defer agent.Close()
	_, err = agent.ReadFile(ctx, path, opts.offset, opts.maxBytes, c.Stdout.Raw())
	return quietOnClosedPipe(err)
}
