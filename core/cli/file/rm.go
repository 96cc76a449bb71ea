package file

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

type rmOptions struct {
	path      remotePath
	recursive bool
	ifMatch   ifMatchFlag
}

func rmCommand(via reach.Reach) *command.Command {
	var opts rmOptions
	return command.WithJSONDone(&command.Command{
		Name:      "rm",
		ArgsUsage: "MACHINE:PATH",
		Summary:   "remove a file, a link or an empty directory",
		MinArgs:   1, MaxArgs: 1,
		Positional: []*string{&opts.path.raw},
		Flags: command.Flags{
			command.Bool(&opts.recursive, "r", "remove a directory with all its contents").Alias("recursive"),
			opts.ifMatch.flag(),
			opts.path.workspace.Flag(),
		},
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runRm(ctx, c, via, opts) }),
	})
}

func (opts *rmOptions) check(c *command.Call) error {
	return cmp.Or(opts.path.check(false), opts.ifMatch.check(), opts.path.checkPathNotEmpty(c))
}

func runRm(ctx context.Context, c *factory.Call, via reach.Reach, opts rmOptions) error {
	if err := opts.check(c.Call); err != nil {
		return err
	}

	agent, path, err := opts.path.connectAndResolve(ctx, c, via)
	if err != nil {
		return err
	}
	defer agent.Close()

	err = agent.Remove(ctx, path, opts.ifMatch.etag, opts.recursive)
	if f := fault.Of(err); f != nil && f.Code == wire.CodeNotEmpty {
		return f.WithHint("to remove the directory with all its contents, run: %s", c.RerunCommand(command.WithFlagFirst("r"), command.WithShortFlagsFirst()))
	}

	return err
}
